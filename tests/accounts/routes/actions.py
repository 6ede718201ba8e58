"""Reads actions.txt, the table of changing actions."""

import json
import re
from collections.abc import Iterator
from pathlib import Path

from brokers.rabbitmq.operations.operation import FieldKind
from brokers.rabbitmq.operations.table import OPERATIONS
from tests.accounts.routes.site import Request
from tests.accounts.routes.stored_data import QUEUE, VHOST

_QUEUE = f"vhost: {VHOST}, name: {QUEUE}"


def _expand_operation(name: str) -> Iterator[Request]:
    """Yield an operation's requests to its page, the API and the gateway."""
    operation = OPERATIONS[name]
    examples = {FieldKind.OBJECT: {"max-length": 1}, FieldKind.JSON: {}}
    values = {one.name: examples.get(one.kind, QUEUE) for one in operation.fields if one.is_required}
    values |= {"vhost": VHOST} if "vhost" in values else {}
    values |= {"name": "classified-connection"} if name == "connection.close" else {}
    form = {key: value if isinstance(value, str) else json.dumps(value) for key, value in values.items()}
    yield Request("POST", f"brokers/*/operations/{name}", json.dumps(form))
    yield Request("POST", f"api/v1/brokers/*/operations/{name}", json.dumps(values))
    method, path = re.sub(r"{(\w+)[^}]*}", lambda name: str(values.get(name[1], "q")), operation.call).split()
    yield Request(method, f"rabbitmq/shop/api/{path}")


def _parse_row(row: str) -> Iterator[Request]:
    method, path, data = re.fullmatch(r"(\w+) +(\S+) *(.*)", row).groups()
    if method == "OPERATION":
        yield from _expand_operation(path)
    elif method == "MCP" or path.startswith(("api/", "rabbitmq/")):
        yield Request(method, path, data and f"{{{data}}}")
    else:
        yield Request(method, path, f"{{{_QUEUE}, {data}}}")


def _read_table() -> dict[str, list[Request]]:
    text = re.sub(r"(?m)^#.*\n", "", Path(__file__).with_suffix(".txt").read_text())
    sections = re.findall(r"(?m)^\[(.+)\]\n((?:\w.*\n)+)", text)
    assert len(dict(sections)) == len(sections), "A heading is repeated."
    return {name: [one for row in rows.splitlines() for one in _parse_row(row)] for name, rows in sections}


# The requests, by what they require.
ACTIONS = _read_table()
