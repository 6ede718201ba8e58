"""Groups names by common prefix, so that many objects fit in a diagram."""

import re
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass

_BOUNDARY = re.compile(r"[.\-_:/ ]|(?<=\D)(?=\d)")


@dataclass(frozen=True, slots=True)
class Group:
    """The names that start with `prefix`. With `rest`, only those that aren't shown under a longer prefix."""

    prefix: str
    count: int
    rest: bool = False


def group_names_by_prefix(
    names: Iterable[str], max_nodes: int, open_groups: Collection[str] = ()
) -> Mapping[str, Group | None]:
    """Group names by common prefix, so that a diagram needs only about `max_nodes` nodes.

    The result maps each name to its group, or to None if the name gets its own node. A group is split up if its prefix
    is in `open_groups`, or if the diagram has room for all of its names.
    """
    everything = sorted(set(names))
    if len(everything) <= max_nodes:
        return dict.fromkeys(everything)
    groups: dict[Group, list[str]] = {}
    alone: list[str] = []

    def expand_group(prefix: str, members: list[str], room: int) -> None:
        parts = _split_names_by_longer_prefix(prefix, members)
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

    expand_group("", everything, max_nodes)
    while True:
        able = [group for group in groups if not group.rest]
        to_open = [group for group in able if group.prefix in open_groups]
        small = min(able, key=lambda group: group.count, default=None)
        if to_open:
            chosen = to_open[0]
        elif small is not None and len(groups) + len(alone) + small.count - 1 <= max_nodes:
            chosen = small
        else:
            break
        expand_group(chosen.prefix, groups.pop(chosen), max_nodes)
    return {name: group for group, members in groups.items() for name in members} | dict.fromkeys(alone)


def _split_names_by_longer_prefix(prefix: str, members: list[str]) -> dict[str, list[str]]:
    while True:
        parts: dict[str, list[str]] = {}
        for name in members:
            boundary = _BOUNDARY.search(name, len(prefix) + 1) if len(name) > len(prefix) + 1 else None
            end = boundary.end() if boundary and boundary.end() > len(prefix) else len(name)
            parts.setdefault(name[:end], []).append(name)
        if len(parts) > 1 or len(members) == 1:
            return parts
        [(prefix, _)] = parts.items()
