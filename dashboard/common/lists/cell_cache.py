"""Formats a column's cells only for values that the column hasn't shown recently."""

from collections.abc import Callable, Hashable, Iterable, Sequence

from dashboard.core.cells import Cell

# Per column. An entry takes 0.3 to 1 kB.
MAX_CELLS = 1_024


class CellCache[L]:
    """Renders a column, reusing the cells of equal values from other rows and earlier polls.

    `list_inputs` returns, for each row, everything that its cell depends on, or None to bypass the cache. All users
    share the cache, so it must return None for a cell that depends on permissions, the time zone or the clock.
    """

    def __init__(self, render: Callable[[L], Cell], list_inputs: Callable[[Sequence[L]], Iterable[Hashable]]) -> None:
        self._render = render
        self._list_inputs = list_inputs
        self._cells: dict[Hashable, Cell] = {}

    def __call__(self, lines: Sequence[L]) -> list[Cell]:
        find = self._cells.get
        return [find(key) or self._add(key, line) for key, line in zip(self._list_inputs(lines), lines, strict=True)]

    def _add(self, key: Hashable, line: L) -> Cell:
        cell = self._render(line)
        if key is not None:
            if len(self._cells) >= MAX_CELLS:
                self._cells.clear()
            self._cells[key] = cell
        return cell
