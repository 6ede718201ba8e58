"""Formats the result of converting Prometheus rules, for `warren rules`."""

import json
from collections.abc import Iterator, Mapping, Sequence
from typing import Any


def describe_conversions(conversions: Sequence[Mapping[str, Any]]) -> Iterator[str]:
    """Yield each converted rule with its differences, then each other rule with its reason."""
    converted = [item for item in conversions if item["rules"]]
    for item in converted:
        yield f"Converted: {item['name']} (line {item['line']})"
        yield f"    from: {' '.join(item['expr'].split())}"
        for rule in item["rules"]:
            fields = {"kind": "queue", **rule}
            shown = (name for name in fields if name not in {"name", "note", "mute_recurring"})
            yield f"    to:   {', '.join(f'{name}: {json.dumps(fields[name], ensure_ascii=False)}' for name in shown)}"
        yield from (f"    note: {difference}" for difference in item["differences"])
    for item in conversions:
        if not item["rules"]:
            yield f"Not converted: {item['name']} (line {item['line']})"
            yield f"    {item['reason']} {item['equivalent']}".rstrip()
    if conversions:
        yield f"Prometheus rules converted: {len(converted):,} of {len(conversions):,}."
