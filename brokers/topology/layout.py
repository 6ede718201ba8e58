"""Lays out a directed graph in columns from left to right, with few edge crossings."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

from brokers.topology.basic_layout import lay_out_components


@dataclass(frozen=True, slots=True)
class Position:
    """A node's position in a diagram. `column` is zero-based, and `row` can be fractional."""

    column: int
    row: float


@dataclass(frozen=True, slots=True)
class Layout[N]:
    """The positions of a graph's nodes. `paths` holds the waypoints of edges that span several columns."""

    places: Mapping[N, Position]
    paths: Mapping[tuple[N, N], tuple[Position, ...]]


def lay_out_graph[N](nodes: Sequence[N], edges: Iterable[tuple[N, N]]) -> Layout[N]:
    """Arrange a graph's nodes in columns, so that edges point from left to right except in cycles."""
    links = [(source, target) for source, target in edges if source != target]
    linked = dict.fromkeys(end for edge in links for end in edge)
    numbers = {node: number for number, node in enumerate(linked)}
    onward = _break_cycles(len(linked), sorted({(numbers[source], numbers[target]) for source, target in links}))
    components = lay_out_components(sorted(onward)) if onward else []
    places: dict[int, Position] = {}
    paths: dict[tuple[int, int], tuple[Position, ...]] = {}
    top = 0.0
    # Stack the connected components vertically.
    for positions, drawn in sorted(components, key=lambda part: (-len(part[0]), min(part[0]))):
        first, last = (edge(row for _, row in positions.values()) for edge in (min, max))
        here = {node: Position(column, top + row - first) for node, (column, row) in positions.items()}
        places |= {node: place for node, place in here.items() if node < len(linked)}
        paths |= _extract_edge_waypoints(here, drawn, len(linked))
        top += last - first + 1
    alone = [node for node in nodes if node not in numbers]
    back = list(linked)
    return Layout(
        {node: places[number] for node, number in numbers.items()}
        | {node: Position(0, top + row) for row, node in enumerate(alone)},
        {(back[source], back[target]): passed for (source, target), passed in paths.items()},
    )


def _extract_edge_waypoints(
    here: Mapping[int, Position], drawn: Iterable[tuple[int, int]], nodes: int
) -> dict[tuple[int, int], tuple[Position, ...]]:
    """Return the points that each long edge passes through on its way across several columns.

    Each such point is a dummy node. `nodes` is the number of real nodes, so any index at or above it is a dummy node.
    """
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


def _break_cycles(count: int, edges: Iterable[tuple[int, int]]) -> set[tuple[int, int]]:
    """Return the edges, reversing any edge that closes a cycle."""
    onward: dict[int, list[int]] = {}
    entered = set()
    for source, target in edges:
        onward.setdefault(source, []).append(target)
        entered.add(target)
    acyclic: set[tuple[int, int]] = set()
    done: set[int] = set()
    # Start from nodes without incoming edges, so that as few edges as possible are reversed.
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
