"""Lays out the topology as SVG boxes and lines, with messages flowing from left to right."""

import math
from collections import Counter
from collections.abc import Callable, Collection
from dataclasses import dataclass, replace
from itertools import pairwise
from typing import NamedTuple

from brokers.core.text import formats
from brokers.topology.graph import Edge, Graph, Kind, Node, Way
from brokers.topology.layout import Layout, Position, lay_out_graph

_ROW, _HEIGHT, _MARGIN = 48, 40, 12
# Average character widths in pixels, wide enough for the fallback font DejaVu Sans.
_NAME_CHAR, _DETAIL_CHAR, _KEY_CHAR = 7.9, 6.5, 6.7
_NARROWEST, _WIDEST, _GAP = 100, 274, 30
# The width of a box's icon and padding.
_PADDING = 38
_LONGEST_KEY = 22
_ICONS = {
    Kind.QUEUE: "queue",
    Kind.RETRY: "replay",
    Kind.ELSEWHERE: "broker",
    Kind.PUBLISHER: "conn",
    Kind.CONSUMER: "conn",
}


class PathStep(NamedTuple):
    """A binding that a traced message follows. `kind` says whether it leads to a queue or an exchange."""

    exchange: str
    kind: Kind
    target: str
    key: str


@dataclass(frozen=True, slots=True)
class NodeStyle:
    """The display details of a node in the topology diagram. `tone` is "critical", "warning" or empty."""

    detail: str
    url: str
    tone: str = ""


@dataclass(frozen=True, slots=True)
class Box:
    """The box drawn for a node. `number` is its ID, and `label` is the node's name, truncated to fit."""

    number: int
    x: int
    y: int
    width: int
    round: int
    css: str
    icon: str
    label: str
    name: str
    look: NodeStyle
    # The IDs of the boxes that this one has edges to.
    onward: str

    @property
    def text_x(self) -> int:
        return self.x + 29

    @property
    def name_y(self) -> int:
        """The y coordinate of the name's baseline."""
        return self.y + 17

    @property
    def detail_y(self) -> int:
        """The y coordinate of the detail text's baseline."""
        return self.y + 31

    @property
    def icon_x(self) -> int:
        return self.x + 8

    @property
    def icon_y(self) -> int:
        return self.y + 12


@dataclass(frozen=True, slots=True)
class Line:
    """The line drawn for an edge in the topology diagram. `x` and `y` are the center of its label."""

    path: str
    arrow: str
    css: str
    label: str
    tip: str
    x: int
    y: int
    label_width: int

    @property
    def label_x(self) -> int:
        return self.x - self.label_width // 2

    @property
    def label_y(self) -> int:
        return self.y - 9

    @property
    def text_y(self) -> int:
        """The y coordinate of the label's baseline."""
        return self.y + 4


@dataclass(frozen=True, slots=True)
class Diagram:
    """A laid-out topology diagram. The width and height are in pixels."""

    width: int
    height: int
    boxes: tuple[Box, ...]
    lines: tuple[Line, ...]
    hidden: int


def build_diagram(
    graph: Graph,
    look: Callable[[Node, tuple[str, ...]], NodeStyle],
    path: Collection[PathStep] = (),
    into: Callable[[str], float] = lambda _: math.nan,
    layout: Layout[Node] | None = None,
) -> Diagram:
    """Lay out a vhost's topology as a diagram, highlighting the bindings in `path`.

    `look` is a function that returns a node's style, and `into` is a function that returns a queue's incoming message
    rate.
    """
    # Retry edges point backward, so leave them out of the left-to-right layout.
    onward_edges = [(edge.source, edge.target) for edge in graph.edges if edge.way is not Way.RETRY]
    layout = layout or lay_out_graph(graph.nodes, onward_edges)
    names = {node: _get_node_label(node) for node in graph.nodes}
    columns = max((place.column for place in layout.places.values()), default=0) + 1
    widths, gaps = [_NARROWEST] * columns, [_GAP] * columns
    looks = {node: look(node, graph.members[node]) for node in graph.nodes}
    for node, place in layout.places.items():
        text_width = max(_NAME_CHAR * len(names[node]), _DETAIL_CHAR * len(looks[node].detail))
        widths[place.column] = max(widths[place.column], min(_WIDEST, _PADDING + math.ceil(text_width)))
    lines_in = Counter(edge.target for edge in graph.edges if edge.way in {Way.BINDING, Way.SHOVEL})
    keys = {
        edge: _append_rate_to_edge_label(edge, _format_edge_label(edge), into)
        if lines_in[edge.target] == 1
        else _format_edge_label(edge)
        for edge in graph.edges
    }
    bold = _find_matched_binding_keys(graph, path)
    keys |= {edge: _format_edge_label(replace(edge, keys=matched)) for edge, matched in bold.items()}
    left = _MARGIN
    for edge, (label, _) in keys.items():
        here, target_column = layout.places[edge.source].column, layout.places[edge.target].column
        column = target_column if here > target_column else target_column - 1
        if label and column >= 0:
            gaps[column] = max(gaps[column], _GAP + 14 + round(_KEY_CHAR * len(label)))
        elif edge.way is Way.DEAD and column >= 0:
            # Many of these lines lead to one exchange.
            gaps[column] = max(gaps[column], _GAP + 16)
        elif label:
            left = max(left, _MARGIN + round(_KEY_CHAR * len(label)))
    lefts = [left]
    for width, gap in zip(widths, gaps, strict=True):
        lefts.append(lefts[-1] + width + gap)
    onward: dict[Node, list[int]] = {}
    numbers = {node: number for number, node in enumerate(graph.nodes)}
    for edge in graph.edges:
        onward.setdefault(edge.source, []).append(numbers[edge.target])
    boxes = {}
    for number, node in enumerate(graph.nodes):
        place = layout.places[node]
        boxes[node] = Box(
            number,
            lefts[place.column],
            _compute_y_coordinate(place),
            widths[place.column],
            _HEIGHT // 2 if node.kind is Kind.QUEUE else 6,
            _get_box_css_classes(node, graph, on=any(node in (edge.source, edge.target) for edge in bold)),
            _ICONS.get(node.kind, "exchange"),
            _truncate(names[node], int((widths[place.column] - _PADDING + 1) / _NAME_CHAR)),
            names[node],
            looks[node],
            " ".join(map(str, onward.get(node, ()))),
        )
    lines = [
        _build_edge_line(
            edge,
            boxes,
            [
                (lefts[at.column], widths[at.column], _compute_y_coordinate(at))
                for at in layout.paths.get((edge.source, edge.target), ())
            ],
            keys[edge],
            alone=lines_in[edge.target] == 1,
            on=edge in bold,
            dead=edge.source in graph.dead,
        )
        for edge in graph.edges
    ]
    bottom = max((box.y for box in boxes.values()), default=0) + _HEIGHT + _MARGIN
    return Diagram(lefts[-1] - gaps[-1] + _MARGIN, bottom, tuple(boxes.values()), tuple(lines), graph.hidden)


def _find_matched_binding_keys(graph: Graph, path: Collection[PathStep]) -> dict[Edge, tuple[str, ...]]:
    """Map each diagram edge that a traced message follows to the binding keys that the message matched."""
    node_of = {(node.kind, name): node for node, names in graph.members.items() for name in names}
    matched: dict[tuple[Node | None, Node | None], set[str]] = {}
    for step in path:
        ends = node_of.get((Kind.EXCHANGE, step.exchange)), node_of.get((step.kind, step.target))
        matched.setdefault(ends, set()).add(step.key)
    return {
        edge: tuple(key for key in edge.keys if key in matched[edge.source, edge.target])
        for edge in graph.edges
        if edge.way in {Way.BINDING, Way.ALTERNATE} and (edge.source, edge.target) in matched
    }


def _get_node_label(node: Node) -> str:
    if node.group is None:
        return node.name or "default exchange"
    return f"{formats.format_count(node.group.count)} others" if node.group.rest else f"{node.name}…"


def _truncate(text: str, most: int) -> str:
    return text if len(text) <= most else f"{text[: most - 1]}…"


def _compute_y_coordinate(place: Position) -> int:
    return _MARGIN + round(place.row * _ROW)


def _get_box_css_classes(node: Node, graph: Graph, *, on: bool) -> str:
    css = "g-b"
    if node.kind is Kind.MISSING:
        css += " g-b--missing"
    elif node in graph.dead:
        css += " g-b--dead"
    elif node.kind is Kind.UNREPORTED:
        css += " g-b--unreported"
    if node.group is not None or node.kind in {Kind.PUBLISHER, Kind.CONSUMER}:
        css += " g-b--group"
    return f"{css} g-b--on" if on else css


def _format_edge_label(edge: Edge) -> tuple[str, str]:
    """Return an edge's short label and its full tooltip text."""
    if edge.way is Way.RETRY:
        waits = [formats.format_duration(ms / 1000) for ms in sorted(map(int, edge.keys))]
        short = ", ".join(waits) if len(waits) <= 3 else f"{waits[0]} or more"
        return (f"after {short}" if waits else ""), ", ".join(waits)
    if edge.way is Way.SHOVEL:
        return _truncate(", ".join(edge.keys), _LONGEST_KEY), ", ".join(edge.keys)
    if edge.way is not Way.BINDING or edge.source.name == "" or not edge.keys:
        return "", ""
    first = _truncate(edge.keys[0], _LONGEST_KEY)
    more = len(edge.keys) - 1
    return (f"{first} +{more}" if more else first), "\n".join(edge.keys[:50])


def _append_rate_to_edge_label(edge: Edge, key: tuple[str, str], into: Callable[[str], float]) -> tuple[str, str]:
    """Append the target queue's incoming rate, which is the edge's rate only if no other edge leads to the queue."""
    to_queue = edge.way is Way.BINDING and edge.target.kind is Kind.QUEUE and edge.target.group is None
    rate = into(edge.target.name) if to_queue else math.nan
    if not rate > 0:
        return key
    rate_text = f"{formats.format_rate(rate)}/s"
    return f"{key[0]} {rate_text}".strip(), f"{key[1]}\n{rate_text}".strip()


def _build_edge_line(
    edge: Edge,
    boxes: dict[Node, Box],
    passed: list[tuple[int, int, int]],
    key: tuple[str, str],
    *,
    alone: bool,
    on: bool,
    dead: bool,
) -> Line:
    source, target = boxes[edge.source], boxes[edge.target]
    half = _HEIGHT // 2
    start, end = (source.x + source.width, source.y + half), (target.x, target.y + half)
    tone = "on" if on else "dead" if dead or edge.way in {Way.DEAD, Way.RETRY} else edge.way.value
    if source.x >= target.x:
        # A backward edge leaves from the left side, and loops around if both boxes are in one column.
        start, beside = (source.x, source.y + half), source.x == target.x
        end = (target.x if beside else target.x + target.width, target.y + half)
        turn = start[0] - 34 if beside else (start[0] + end[0]) // 2
        if not beside:
            # Offset it from the forward edge between the same boxes.
            start, end = (start[0], start[1] + 10), (end[0], end[1] + 10)
        path = f"M{start[0]} {start[1]}C{turn} {start[1]} {turn} {end[1]} {end[0] + (-7 if beside else 7)} {end[1]}"
        arrow = f"M{end[0] - 8} {end[1] - 4}l8 4-8 4z" if beside else f"M{end[0] + 8} {end[1] - 4}l-8 4 8 4z"
        # Put the label nearer the start, away from the labels of the target's incoming edges.
        place = (start[0] + round((end[0] - start[0]) * 0.38), start[1] + round((end[1] - start[1]) * 0.25))
        if beside:
            place = (start[0] - 8 - round(len(key[0]) * _KEY_CHAR / 2), (start[1] + end[1]) // 2)
    else:
        points = [start]
        for x, width, y in passed:
            points += [(x, y + half), (x + width, y + half)]
        points.append((end[0] - 7, end[1]))
        path = f"M{start[0]} {start[1]}"
        # A target's only incoming edge reaches the target's row early, and has its label there.
        straight = round(len(key[0]) * _KEY_CHAR) + 8 if key[0] and alone else 0
        points[-1:] = [(end[0] - 7 - straight, end[1]), points[-1]]
        for number, ((x, y), (to_x, to_y)) in enumerate(pairwise(points)):
            middle = (x + to_x) // 2
            path += f"H{to_x}" if number % 2 else f"C{middle} {y} {middle} {to_y} {to_x} {to_y}"
        arrow = f"M{end[0] - 8} {end[1] - 4}l8 4-8 4z"
        last = points[-3]
        halfway = (last[0] + end[0]) // 2, (last[1] + end[1]) // 2
        place = (end[0] - 9 - straight // 2, end[1]) if alone else halfway
    label, tip = key
    return Line(
        path,
        arrow,
        tone,
        label,
        tip,
        place[0],
        place[1],
        round(len(label) * _KEY_CHAR) + 8,
    )
