"""A layered layout for acyclic graphs.

fast-sugiyama has no wheels for Alpine or RHEL 8, so Warren couldn't be installed there. On generated topologies, it had
between 25% fewer and 4% more edge crossings, and took up to 12 times as long.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from graphlib import TopologicalSorter
from itertools import count, pairwise
from statistics import fmean

Edge = tuple[int, int]
# Each node's (column, row), and the edges between neighboring columns.
Component = tuple[dict[int, tuple[int, float]], list[Edge]]
_SWEEPS = 4


def lay_out_components(edges: Sequence[Edge]) -> list[Component]:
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
