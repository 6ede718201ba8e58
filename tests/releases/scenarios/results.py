"""Reduces a result to what is stable, and stores the baseline release's results."""

import json
import re
from collections import defaultdict
from typing import Any

from tests.releases.catalog import BASELINE, FOLDER

Recording = dict[str, dict[str, Any]]

_FILE = FOLDER / BASELINE / "scenarios.jsonl"
_TIME = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?(Z|\+00:00)")
# Only the type of these fields is compared.
_WORDING = {"advice", "detail", "errors", "line", "outcome_summary", "says", "sentence", "text", "title", "why"}
_GENERATED = {"alert", "confirmation", "digest", "group", "id", "ids", "node", "problem", "rule_id", "undo_of"}
# These depend on timing or on other scenarios, so they only have to exist.
_VARYING = {"notification_warnings", "outcomes", "work"}
# A queue's other metrics and its state depend on when Warren polled.
_EXACT_METRICS = {"consumers", "ready", "total", "unacked"}


def normalize(value: Any) -> Any:
    match value:
        case {"type": "timestamp", "value": int()}:
            return value | {"value": "<time>"}
        case {"figures": metrics, "state": str(), "unknown": dict(), **others}:
            exact = {name: metrics[name] if name in _EXACT_METRICS else "<any>" for name in metrics}
            return normalize(others) | {"figures": exact, "state": "<str>", "unknown": {}}
        case {"outcome": str(), "watching": bool(), **others}:
            # A replay's outcome keeps changing after it is done.
            return normalize(others) | {"outcome": "<str>", "watching": "<bool>"}
        case dict():
            return {key: _normalize_field(key, item) for key, item in value.items()}
        case list():
            return [normalize(item) for item in value]
        case str() if _TIME.fullmatch(value):
            return "<time>"
    return value


def _normalize_field(key: str, value: Any) -> Any:
    if key in _VARYING:
        return "<any>"
    return _reduce_to_types(value) if key in _WORDING | _GENERATED else normalize(value)


def _reduce_to_types(value: Any) -> Any:
    match value:
        case dict():
            return {key: _reduce_to_types(item) for key, item in value.items()}
        case list():
            return [_reduce_to_types(item) for item in value]
    return None if value is None else f"<{type(value).__name__}>"


def read_recording() -> Recording:
    """Return the baseline's results, by scenario and step."""
    recording: Recording = defaultdict(dict)
    for line in _FILE.read_text().splitlines() if _FILE.exists() else ():
        scenario, step, result = json.loads(line)
        recording[scenario][step] = result
    return dict(recording)


def append_recording(scenario: str, steps: dict[str, Any]) -> None:
    with _FILE.open("a") as file:
        file.writelines(f"{json.dumps([scenario, step, result])}\n" for step, result in steps.items())
