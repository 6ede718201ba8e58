"""A topology as Mermaid text, which GitHub, GitLab and many wikis draw. Pure."""

from __future__ import annotations

from brokers.topology.graph import Graph, Kind, Node, Way

_ARROWS = {
    Way.BINDING: "-->",
    Way.ALTERNATE: "-.->",
    Way.DEAD: "-.->",
    Way.RETRY: "-.->",
    Way.SHOVEL: "==>",
    Way.CLIENT: "-->",
}
_SAID = {
    Way.BINDING: "",
    Way.ALTERNATE: "unroutable",
    Way.DEAD: "dead letters",
    Way.RETRY: "retry",
    Way.SHOVEL: "shovel",
    Way.CLIENT: "",
}


def mermaid(graph: Graph) -> str:
    """Return the graph as a flowchart from left to right."""
    numbers = {node: f"n{number}" for number, node in enumerate(graph.nodes)}
    lines = ["flowchart LR", *(f"  {numbers[node]}{_box(node)}" for node in graph.nodes)]
    for edge in graph.edges:
        keys = ", ".join(edge.keys[:3]) + (", …" if len(edge.keys) > 3 else "") if edge.way is Way.BINDING else ""
        caption = _SAID[edge.way] or (keys if edge.source.name else "")
        label = f'|"{_text(caption)}"|' if caption else ""
        lines.append(f"  {numbers[edge.source]} {_ARROWS[edge.way]}{label} {numbers[edge.target]}")
    return "\n".join(lines) + "\n"


def _box(node: Node) -> str:
    name = node.name or "default exchange"
    if node.group is not None:
        name = f"{node.group.count} others" if node.group.rest else f"{name}… ({node.group.count})"
    return f'(["{_text(name)}"])' if node.kind is Kind.QUEUE else f'["{_text(name)}"]'


def _text(text: str) -> str:
    """Return a text as a label can hold it: Mermaid reads `#35;` as a number sign."""
    return "".join(letter if letter.isalnum() or letter in " .,-_/:*…()" else f"#{ord(letter)};" for letter in text)
