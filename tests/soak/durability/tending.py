"""Splits history maintenance into named phases that can be interrupted at any point."""

from collections.abc import Callable, Iterator

from brokers.metrics.series import compact, merge, rollup, upkeep
from brokers.metrics.series.snapshots import HistoryMovedError
from brokers.metrics.series.spans import WindowConflictError

_PHASES: dict[object, str] = {
    compact.compact_snapshots_in_time_window: "compact",
    rollup.write_rollup: "roll up",
    merge.merge_raw_history_windows: "compact",
}


def iter_upkeep_steps(simulated: int, real: int | None) -> Iterator[tuple[str, Callable[[], None]]]:
    """Yield each due upkeep step with the name of its phase.

    This skips the lease of `maintain_history`, because a killed process's lease lasts ten minutes. Concurrent upkeep
    is therefore tested too.
    """
    for broker_id in (simulated, real):
        if broker_id is None:
            continue
        for step in upkeep.iter_maintenance_steps(broker_id):
            yield _PHASES.get(getattr(step, "func", None), "let go"), _ignore_conflicts(step)


def _ignore_conflicts(step: Callable[[], object]) -> Callable[[], None]:
    def run_step() -> None:
        try:
            step()
        except HistoryMovedError, WindowConflictError:
            return  # another process got there first; due work is recomputed

    return run_step
