"""Stores a broker's responses compactly: field by field over time, with numbers as differences."""

import bisect
import functools
import itertools
import json
import lzma
import re
from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

RECORDINGS = Path(__file__).with_name("recordings")
# Paths, password hashes, and the statistics of the Erlang VM, which would take most of the space.
_OMITTED_FIELDS = re.compile(
    r"log_files|db_dir|config_files|password_hash|backing_queue_status|cluster_links|garbage_collection|reductions.*"
    r"|(gc|io|mnesia|msg_store|queue_index|metrics_gc|context|recv|send)_.*|memory|disk_(reads|writes).*"
    r"|message_bytes_.*|.*_(ram|persistent)|consumer_utilisation|idle_since"
)
_OMITTED_METRICS = re.compile(
    r"reductions|_(io|gc|raft|msg_store|index|schema_db|ram|persistent|utilisation|size_bytes)(_|$)"
    r"|process_memory|disk_(reads|writes)|_(ready|unacked)_bytes|context_switches|_(incoming|outgoing)_"
)
_LOCAL_FOLDER = re.compile(r"/[\w./-]*/scorecard-\w+")
_CHANNEL_RATES = {"ack_details", "publish_details", "deliver_get_details"}


@dataclass
class Recording:
    """Times are in seconds since `started_s`, the time of the first poll."""

    url: str
    started_s: float
    workloads: list[str]
    polls: list[float]
    # By URL, oldest first. A response has `at_ms`, `status`, and one of `metrics`, `items` and `value`.
    responses: dict[str, list[dict[str, Any]]]

    def find_response(self, url: str, at_s: float) -> dict[str, Any]:
        """Return the latest response at the given time, or the first one."""
        responses = self.responses[url]
        position = bisect.bisect(responses, round(at_s * 1000), key=lambda response: response["at_ms"])
        # Some URLs are recorded rarely, and a request that failed says nothing about later polls.
        poll_ms = round(1000 * self.polls[max(0, bisect.bisect(self.polls, at_s) - 1)])
        while position > 1 and not responses[position - 1]["status"] and responses[position - 1]["at_ms"] < poll_ms:
            position -= 1
        return responses[max(0, position - 1)]

    def list_items(self, path: str, at_s: float) -> list[dict[str, Any]]:
        return list(self.find_response(f"{self.url}/api/{path}", at_s).get("items", {}).values())

    def save(self, path: Path) -> None:
        responses = {url: [len(values), encode_series(values)] for url, values in self.responses.items()}
        text = json.dumps(vars(self) | {"responses": responses}, separators=(",", ":"))
        path.write_bytes(lzma.compress(text.encode(), preset=6 | lzma.PRESET_EXTREME))


def load_recording(path: Path) -> Recording:
    stored = json.loads(lzma.decompress(path.read_bytes()))
    responses = {url: decode_series(encoded, count) for url, (count, encoded) in stored["responses"].items()}
    return Recording(**stored | {"responses": responses})


def parse_responses(lines: Iterable[str]) -> Recording:
    """Parse the file that a live run writes."""
    rows = map(json.loads, lines)
    recording = Recording(**next(rows), polls=[], responses={})
    for at_s, responses in rows:
        recording.polls.append(at_s)
        for url, (status, body) in responses.items():
            content = _parse_body(url, body) if status == 200 or body.startswith("{") else {}
            recording.responses.setdefault(url, []).append({"at_ms": round(at_s * 1000), "status": status, **content})
    return recording


def _parse_body(url: str, body: str) -> dict[str, Any]:
    if "/metrics" in url:
        samples = (line.rpartition(" ") for line in body.splitlines() if line.startswith("rabbitmq_"))
        return {"metrics": {key: _parse_sample(key, text) for key, _, text in samples if _keeps_metric(key)}}
    is_channels = url.endswith("/channels")

    def trim(fields: dict[str, Any]) -> dict[str, Any]:
        return {
            name: round(value, 2) if isinstance(value, float) else value
            for name, value in fields.items()
            if _keeps_field(name) or (is_channels and name in _CHANNEL_RATES)
        }

    value = json.loads(_LOCAL_FOLDER.sub("", body), object_hook=trim)
    return {"items": {_identify(item): item for item in value}} if isinstance(value, list) else {"value": value}


def _parse_sample(key: str, text: str) -> int | str:
    return int(text) if text.isdigit() else f"{float(text):.2f}" if "capacity" in key else text


@functools.cache
def _keeps_metric(key: str) -> bool:
    return not _OMITTED_METRICS.search(key.partition("{")[0])


@functools.cache
def _keeps_field(name: str) -> bool:
    is_rate = name.endswith("_details") and name not in {"channel_details", "connection_details", "owner_pid_details"}
    return not is_rate and not _OMITTED_FIELDS.fullmatch(name)


def _identify(item: dict[str, Any]) -> str:
    if "subscription_id" in item or "publisher_id" in item:
        return f"{item['queue']} {item['connection_details']} {item.get('subscription_id', item.get('publisher_id'))}"
    return f"{item.get('vhost')} {item['name']}" if "name" in item else json.dumps(item, separators=(",", ":"))


def encode_series(values: list[Any]) -> list[Any]:
    if all(value == values[0] for value in values):
        return ["same", values[0]]
    if all(type(value) is int for value in values):
        return ["steps", [after - before for before, after in itertools.pairwise([0, *values])]]
    if not all(isinstance(value, dict) for value in values):
        return ["each", values]
    spans, columns = defaultdict(list), defaultdict(list)
    for position, value in enumerate(values):
        for name, field in value.items():
            columns[name].append(field)
            if spans[name] and spans[name][-1][1] == position:
                spans[name][-1][1] += 1
            else:
                spans[name].append([position, position + 1])
    # An empty list of spans means that the field is always present.
    always = [[0, len(values)]]
    fields = {name: [[] if spans[name] == always else spans[name], *encode_series(columns[name])] for name in columns}
    return ["fields", fields]


def decode_series(encoded: list[Any], count: int) -> list[Any]:
    kind, data = encoded
    if kind != "fields":
        return [data] * count if kind == "same" else list(itertools.accumulate(data)) if kind == "steps" else data
    values: list[dict[str, Any]] = [{} for _ in range(count)]
    for name, (spans, *column) in data.items():
        present = [value for start, end in spans for value in values[start:end]] or values
        for value, field in zip(present, decode_series(column, len(present)), strict=True):
            value[name] = field
    return values
