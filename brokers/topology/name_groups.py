"""Many names as few: those with a common beginning stand together, until they fit into a picture. Pure."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass

_BOUNDARY = re.compile(r"[.\-_:/ ]|(?<=\D)(?=\d)")


@dataclass(frozen=True, slots=True)
class Group:
    """Names that begin with `prefix`; `rest`: those that are left over beside other groups of the same beginning."""

    prefix: str
    count: int
    rest: bool = False


def fold(names: Iterable[str], most: int, open_groups: Collection[str] = ()) -> Mapping[str, Group | None]:
    """Return for each name the group that it stands in, None where it stands alone; about `most` things in all.

    Groups in `open_groups` are opened first. Then the smallest are, as long as there is room.
    """
    everything = sorted(set(names))
    if len(everything) <= most:
        return dict.fromkeys(everything)
    groups: dict[Group, list[str]] = {}
    alone: list[str] = []

    def open_up(prefix: str, members: list[str], room: int) -> None:
        parts = _parts(prefix, members)
        ordered = sorted(parts.items(), key=lambda part: (-len(part[1]), part[0]))
        separate, left = (ordered, []) if len(ordered) <= room else (ordered[: room - 1], ordered[room - 1 :])
        for beginning, several in separate:
            if len(several) == 1:
                alone.append(several[0])
            else:
                groups[Group(beginning, len(several))] = several
        if left:
            rest = [name for _, several in left for name in several]
            groups[Group(prefix, len(rest), rest=True)] = rest

    open_up("", everything, most)
    while True:
        able = [group for group in groups if not group.rest]
        to_open = [group for group in able if group.prefix in open_groups]
        small = min(able, key=lambda group: group.count, default=None)
        if to_open:
            chosen = to_open[0]
        elif small is not None and len(groups) + len(alone) + small.count - 1 <= most:
            chosen = small
        else:
            break
        open_up(chosen.prefix, groups.pop(chosen), most)
    return {name: group for group, members in groups.items() for name in members} | dict.fromkeys(alone)


def _parts(prefix: str, members: list[str]) -> dict[str, list[str]]:
    """Return the names by their beginnings up to the next boundary at which they differ."""
    while True:
        parts: dict[str, list[str]] = {}
        for name in members:
            boundary = _BOUNDARY.search(name, len(prefix) + 1) if len(name) > len(prefix) + 1 else None
            parts.setdefault(
                name[: boundary.end() if boundary and boundary.end() > len(prefix) else len(name)], []
            ).append(name)
        if len(parts) > 1 or len(members) == 1:
            return parts
        [(prefix, _)] = parts.items()
