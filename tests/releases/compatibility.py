"""Compares today's names and scenario results with the recorded ones, and the intended breaks with the changelog."""

import re
from collections.abc import Iterator, Sequence
from itertools import takewhile
from typing import Any

from tests.releases.breaks import Break, Name, Result
from tests.releases.differences import find_changed_values, find_differences

TABLE_HEADER = "| What changed | What you gain | What to do |"


def check_names(interface: str, recorded: set[str], current: set[str], breaks: Sequence[Break]) -> Iterator[str]:
    """Describe each breaking change that isn't listed, and each listed one that didn't happen."""
    removed, required = find_breaking_changes(recorded, current)
    added = current - recorded
    listed = [(entry.title, name) for entry in breaks for name in entry.names if name.interface == interface]
    for title, name in listed:
        if name.recorded:
            is_replaced = name.now in added if name.now else not _find_replacement(name.recorded, added)
            happened = name.recorded in removed and is_replaced
        else:
            happened = name.now in required
        if not happened:
            yield f"{title!r} lists a change that didn't happen: {name}"
    for line in sorted(removed - {name.recorded for _, name in listed}):
        yield f"Not in breaks.py: {Name(interface, line, _find_replacement(line, added))}"
    for line in sorted(required - {name.now for _, name in listed}):
        yield f"Not in breaks.py: {Name(interface, '', line)}"


def find_breaking_changes(recorded: set[str], current: set[str]) -> tuple[set[str], set[str]]:
    """Return the recorded lines that no longer hold, and the new requirements."""
    removed = {line for line in recorded - current if not _is_relaxed(line, current)}
    known = {line.partition(": ")[0] for line in recorded}
    return removed, {line for line in current - recorded if " requires " in line and _get_owner(line) in known}


def _is_relaxed(line: str, current: set[str]) -> bool:
    """Return whether a line is gone because its field became optional or accepts any type."""
    return " requires " in line or (" takes " in line and f"{line.partition(': ')[0]}: any" in current)


def _get_owner(requirement: str) -> str:
    """Return the operation or the parent field that requires a field. A new one is free to require anything."""
    operation, _, path = requirement.partition(" requires ")
    parent = path.rpartition(".")[0].rstrip("[].*")
    return operation if parent in {"", "body"} else f"{operation} takes {parent}"


def _find_replacement(line: str, added: set[str]) -> str:
    """Return the new line with the same field's default or type, if there is one."""
    prefix = f"{line.partition(': ')[0]}: "
    return min((other for other in added if other.startswith(prefix)), default="")


def check_results(
    scenario: str, recorded: dict[str, Any], today: dict[str, Any], breaks: Sequence[Break]
) -> Iterator[str]:
    """Describe each changed result that isn't listed, and each listed one that didn't happen."""
    changed = {path: (old, new) for path, old, new in find_changed_values(recorded, today, frozenset(), scenario)}
    listed = [(entry.title, one) for entry in breaks for one in entry.results if one.path.split("/")[0] == scenario]
    for title, result in listed:
        if result.path not in changed:
            yield f"{title!r} lists a change that didn't happen: {result}"
        else:
            found = find_differences(result.now, changed[result.path][1], frozenset(), result.path)
            yield from (f"{title!r} lists another value: {difference}" for difference in found)
    paths = {result.path for _, result in listed}
    for path, (old, new) in changed.items():
        if path not in paths:
            yield f"Not in breaks.py: {Result(path, new)}, recorded as {old!r:.100}"


def check_changelog(changelog: str, baseline_version: str, breaks: Sequence[Break]) -> Iterator[str]:
    """Describe each mismatch between the breaks and the tables of breaks above the baseline's section."""
    newer, heading, _ = changelog.partition(f"\n## {baseline_version} ")
    if not heading:
        yield f"The changelog has no section for {baseline_version}."
        return
    titles = []
    for cells in _parse_rows(newer):
        bold = re.match(r"\*\*(.+?)\.?\*\*", cells[0])
        titles.append(title := bold[1] if bold else cells[0])
        if len(cells) != 3 or not all(cells):
            yield f"The changelog's row {title!r} needs a gain and an upgrade step."
    listed = [entry.title for entry in breaks]
    yield from (f"The changelog has no row for {title!r}." for title in listed if title not in titles)
    yield from (f"The changelog's row {title!r} isn't in breaks.py." for title in titles if title not in listed)


def _parse_rows(markdown: str) -> Iterator[list[str]]:
    for table in markdown.split(f"\n{TABLE_HEADER}\n")[1:]:
        _separator, *lines = table.splitlines()
        for line in takewhile(lambda line: line.startswith("|"), lines):
            row = line.strip().removeprefix("|").removesuffix("|")
            yield [cell.strip() for cell in re.split(r"(?<!\\)\|", row)]
