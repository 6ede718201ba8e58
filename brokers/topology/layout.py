"""Places for the nodes of a directed graph: columns from left to right, with few crossings. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Generic, TypeVar

from fast_sugiyama import from_edges

N = TypeVar("N")


@dataclass(frozen=True, slots=True)
class Place:
    """A column, from 0 on, and a height in rows."""

    column: int
    row: float


@dataclass(frozen=True, slots=True)
class Layout(Generic[N]):
    """`paths` has the places between the two ends of edges that pass over columns."""

    places: Mapping[N, Place]
    paths: Mapping[tuple[N, N], tuple[Place, ...]]


def lay_out(nodes: Sequence[N], edges: Iterable[tuple[N, N]]) -> Layout[N]:
    """Return a place for every node. Edges that close a circle run back."""
    links = [(source, target) for source, target in edges if source != target]
    linked = dict.fromkeys(end for edge in links for end in edge)
    numbers = {node: number for number, node in enumerate(linked)}
    # The library ends the whole process over a graph with a circle.
    onward = _without_circles(len(linked), sorted({(numbers[source], numbers[target]) for source, target in links}))
    components = from_edges(sorted(onward), vertex_spacing=1, dummy_vertices=True, dummy_size=0.6) if onward else []
    places: dict[int, Place] = {}
    paths: dict[tuple[int, int], tuple[Place, ...]] = {}
    top = 0.0
    # One after the other: the parts of the graph that nothing connects.
    for positions, _, _, drawn in sorted(components, key=lambda part: (-len(part[0]), min(part[0])[0])):
        first, last = (edge(x for _, (x, _) in positions) for edge in (min, max))
        highest = max(y for _, (_, y) in positions)
        here = {int(node): Place(round(highest - y), top + x - first) for node, (x, y) in positions}
        places |= {node: place for node, place in here.items() if node < len(linked)}
        paths |= _paths(here, [(int(source), int(target)) for source, target in drawn or ()], len(linked))
        top += last - first + 1
    alone = [node for node in nodes if node not in numbers]
    back = list(linked)
    return Layout(
        {node: places[number] for node, number in numbers.items()}
        | {node: Place(0, top + row) for row, node in enumerate(alone)},
        {(back[source], back[target]): passed for (source, target), passed in paths.items()},
    )


def _paths(
    here: Mapping[int, Place], drawn: Iterable[tuple[int, int]], nodes: int
) -> dict[tuple[int, int], tuple[Place, ...]]:
    """Return the places that long edges pass; the library numbers these from `nodes` on."""
    following: dict[int, list[int]] = {}
    for source, target in drawn:
        following.setdefault(source, []).append(target)
    paths = {}
    for source, targets in following.items():
        for passing in targets if source < nodes else ():
            passed, at = [], passing
            while at >= nodes:
                passed.append(here[at])
                [at] = following[at]
            if passed:
                paths[source, at] = tuple(passed)
    return paths


def _without_circles(count: int, edges: Iterable[tuple[int, int]]) -> set[tuple[int, int]]:
    """Return the edges with those turned around that close a circle."""
    onward: dict[int, list[int]] = {}
    entered = set()
    for source, target in edges:
        onward.setdefault(source, []).append(target)
        entered.add(target)
    acyclic: set[tuple[int, int]] = set()
    done: set[int] = set()
    # From where nothing leads to, so that as few as possible run back.
    for start in sorted(range(count), key=lambda number: number in entered):
        if start in done:
            continue
        path, stack = {start}, [(start, iter(onward.get(start, ())))]
        while stack:
            node, targets = stack[-1]
            target = next(targets, -1)
            if target < 0:
                stack.pop()
                path.discard(node)
                done.add(node)
            elif target in path:
                acyclic.add((target, node))
            else:
                acyclic.add((node, target))
                if target not in done:
                    path.add(target)
                    stack.append((target, iter(onward.get(target, ()))))
    return acyclic
