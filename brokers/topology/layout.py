"""Lays out a directed graph in columns from left to right, with few edge crossings.

fast-sugiyama has no wheels for Alpine or RHEL 8, so Warren couldn't be installed there. On generated topologies, it had
between 25% fewer and 4% more edge crossings, and took up to 12 times as long.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from graphlib import TopologicalSorter
from itertools import count, pairwise
from statistics import fmean

Edge = tuple[int, int]
# Each node's (column, row), and the edges between neighboring columns.
Component = tuple[dict[int, tuple[int, float]], list[Edge]]
_SWEEPS = 4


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
    components = _lay_out_components(sorted(onward)) if onward else []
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


def _lay_out_components(edges: Sequence[Edge]) -> list[Component]:
    """Lay out each connected part of an acyclic graph.

    A long edge gets a dummy node in each column that it crosses. Dummy nodes have higher numbers than real ones.
    """
    columns = _assign_columns(edges)
    dummies = count(max(columns) + 1)
    neighbors: dict[int, list[int]] = defaultdict(list)
    for source, target in edges:
        crossed = {next(dummies): column for column in range(columns[source] + 1, columns[target])}
        columns |= crossed
        for left, right in pairwise((source, *crossed, target)):
            neighbors[left].append(right)
            neighbors[right].append(left)
    return [
        (
            _assign_rows(nodes, columns, neighbors),
            [(node, other) for node in nodes for other in neighbors[node] if columns[other] > columns[node]],
        )
        for nodes in _iter_components(neighbors)
    ]


def _assign_columns(edges: Sequence[Edge]) -> dict[int, int]:
    sources: dict[int, list[int]] = defaultdict(list)
    for source, target in edges:
        sources[target].append(source)
    columns: dict[int, int] = {}
    for node in TopologicalSorter(sources).static_order():
        columns[node] = max((columns[source] + 1 for source in sources[node]), default=0)
    return columns


def _iter_components(neighbors: dict[int, list[int]]) -> Iterator[list[int]]:
    seen: set[int] = set()
    for start in neighbors:
        nodes, stack = [], [start]
        while stack:
            if (node := stack.pop()) not in seen:
                seen.add(node)
                nodes.append(node)
                stack.extend(reversed(neighbors[node]))
        if nodes:
            yield nodes


def _assign_rows(
    nodes: list[int], columns: dict[int, int], neighbors: dict[int, list[int]]
) -> dict[int, tuple[int, float]]:
    """Sort each column by the average row of its nodes' neighbors, and spread it over the tallest column's height."""
    layers: dict[int, list[int]] = defaultdict(list)
    for node in nodes:
        layers[columns[node]].append(node)
    height = max(map(len, layers.values()))

    def spread(layer: list[int]) -> dict[int, float]:
        return {node: (index + 0.5) * height / len(layer) for index, node in enumerate(layer)}

    rows = {node: row for layer in layers.values() for node, row in spread(layer).items()}
    for sweep in range(_SWEEPS):
        for _, layer in sorted(layers.items(), reverse=sweep % 2 == 1):
            layer.sort(key=lambda node: fmean(rows[other] for other in neighbors[node]))
            rows |= spread(layer)
    return {node: (columns[node], rows[node]) for node in nodes}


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


def _break_cycles(node_count: int, edges: Iterable[tuple[int, int]]) -> set[tuple[int, int]]:
    """Return the edges, reversing any edge that closes a cycle."""
    onward: dict[int, list[int]] = {}
    entered = set()
    for source, target in edges:
        onward.setdefault(source, []).append(target)
        entered.add(target)
    acyclic: set[tuple[int, int]] = set()
    done: set[int] = set()
    # Start from nodes without incoming edges, so that as few edges as possible are reversed.
    for start in sorted(range(node_count), key=lambda number: number in entered):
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
