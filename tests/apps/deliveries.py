"""Compares what a handler first received with what it receives from a replay, and with the replay's preview."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from django.test import Client

from brokers.messages.models import Scan

# A part of a message and its name, as in a preview's `changes`.
Key = tuple[str, str]
Delivery = dict[Key, Any]
ABSENT = "(absent)"


def fetch_preview(client: Client, scan: Scan, to_queue: str = "", *, keep_routing_key: bool = True) -> dict[str, Any]:
    """Return the dry run of a replay. The defaults are the dialog's."""
    source = {"broker_id": scan.broker_id, "vhost": scan.vhost, "queue": scan.queue, "scan_id": scan.revision}
    target = {"to_queue": to_queue} if to_queue else {"to_own_queue": True}
    body = source | target | {"keep_routing_key": keep_routing_key, "dry_run": True}
    response = client.post("/api/v1/replays", body, content_type="application/json")
    assert response.status_code == 200, response.content
    return response.json()


def read_deliveries(directory: Path, subscriber: str, order: int) -> list[Delivery]:
    records = map(json.loads, (directory / "deliveries").read_text().splitlines())
    return [split_delivery(one) for one in records if (one["subscriber"], one["order"]) == (subscriber, order)]


def split_delivery(record: dict[str, Any]) -> Delivery:
    parts = {(part, ""): record[part] for part in ("exchange", "routing_key", "body") if part in record}
    parts |= {("property", name): value for name, value in record.get("properties", {}).items()}
    return parts | dict(_flatten_headers(record.get("headers") or {}))


def _flatten_headers(headers: dict[str, Any], prefix: str = "") -> Iterator[tuple[Key, Any]]:
    for name, value in headers.items():
        is_table = isinstance(value, dict)
        yield ("header", prefix + name), "(table)" if is_table else value
        if is_table:
            yield from _flatten_headers(value, f"{prefix}{name}.")


def find_differences(first: Delivery, replayed: Delivery) -> dict[Key, tuple[Any, Any]]:
    pairs = {key: (first.get(key, ABSENT), replayed.get(key, ABSENT)) for key in first | replayed}
    return {key: (old, new) for key, (old, new) in pairs.items() if old != new}


def is_previewed(preview: dict[str, Any], key: Key, old: Any, new: Any) -> bool:
    part, name = key
    changes = [one for one in preview["changes"] if (one["part"], one["name"]) == key]
    if part in {"exchange", "routing_key"}:
        return any(one["after"] == new for one in changes)
    if new is ABSENT:
        return any(one["action"] == "removed" for one in changes)
    # A failure can add a header that the replay keeps. Being listed as kept doesn't excuse a changed value.
    is_kept = part == "header" and old in (ABSENT, None) and any(one["name"] == name for one in preview["kept_headers"])
    return is_kept or any(one["action"] != "removed" for one in changes)
