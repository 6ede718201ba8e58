"""Exports a topology graph as a Mermaid diagram, which GitHub, GitLab and many wikis can render."""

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


def render_mermaid(graph: Graph) -> str:
    """Return the graph as a left-to-right Mermaid flowchart."""
    numbers = {node: f"n{number}" for number, node in enumerate(graph.nodes)}
    lines = ["flowchart LR", *(f"  {numbers[node]}{_format_node(node)}" for node in graph.nodes)]
    for edge in graph.edges:
        keys = ", ".join(edge.keys[:3]) + (", …" if len(edge.keys) > 3 else "") if edge.way is Way.BINDING else ""
        caption = _SAID[edge.way] or (keys if edge.source.name else "")
        label = f'|"{_escape_label(caption)}"|' if caption else ""
        lines.append(f"  {numbers[edge.source]} {_ARROWS[edge.way]}{label} {numbers[edge.target]}")
    return "\n".join(lines) + "\n"


def _format_node(node: Node) -> str:
    name = node.name or "default exchange"
    if node.group is not None:
        name = f"{node.group.count} others" if node.group.rest else f"{name}… ({node.group.count})"
    return f'(["{_escape_label(name)}"])' if node.kind is Kind.QUEUE else f'["{_escape_label(name)}"]'


def _escape_label(text: str) -> str:
    """Escape special characters in a Mermaid label as entity codes, such as `#35;` for a number sign."""
    return "".join(char if char.isalnum() or char in " .,-_/:*…()" else f"#{ord(char)};" for char in text)
