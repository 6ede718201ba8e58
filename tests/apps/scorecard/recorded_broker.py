"""Responds to Warren's HTTP requests from a recording, whichever columns and metric families they select."""

import errno
from collections import defaultdict
from typing import Any
from urllib.parse import parse_qs, unquote

import msgspec

from brokers.rabbitmq.http.client import BrokerResponse
from brokers.rabbitmq.http.network_errors import translate_network_error
from tests.apps.scorecard.recorder import CERTIFICATE_CHECK
from tests.apps.scorecard.recording import Recording

_NOT_FOUND = (404, {"error": "Object Not Found", "reason": "Not Found"})
# Older recordings lack these paths. Their brokers had no shovel or federation plugin, no streams and no TLS listener.
_DEFAULTS = {
    "shovels": _NOT_FOUND,
    "federation-links": _NOT_FOUND,
    "parameters": (200, []),
    "stream/publishers": (200, []),
    "stream/connections": (200, []),
    "health/checks/below-node-connection-limit": (200, {"status": "ok"}),
    CERTIFICATE_CHECK: (200, {"status": "ok"}),
}
_HTTP_ATTEMPTS = 'rabbitmq_detailed_auth_attempts_total{protocol="http"}'


class RecordedBroker:
    """The broker at the time `at_s`. `unrecorded` collects what Warren requested but the recording lacks."""

    def __init__(self, recording: Recording, *, prometheus: bool = True) -> None:
        self.recording, self.prometheus = recording, prometheus
        self.at_s = 0.0
        self.unrecorded: set[str] = set()
        # The authentication counter depends on Warren's own requests, so it can't be recorded.
        self._api_requests = 0

    def respond(self, url: str) -> BrokerResponse:
        address, _, query = url.partition("?")
        if address.startswith(f"{self.recording.url}/api/"):
            self._api_requests += 1
            status, value = self._read_management(address.partition("/api/")[2], parse_qs(query))
            body, content_type = msgspec.json.encode(value), "application/json"
        else:
            status, body = self._read_metrics(address, parse_qs(query).get("family", []))
            content_type = "text/plain"
        if not status:
            raise translate_network_error(ConnectionRefusedError(errno.ECONNREFUSED, "Connection refused"), url, 0)
        return BrokerResponse(status, body, content_type, 0.001, len(body) // 20, url)

    def _read_metrics(self, address: str, families: list[str]) -> tuple[int, bytes]:
        plain = address.removesuffix("/detailed")
        if not self.prometheus or plain not in self.recording.responses:
            return 0, b""
        metrics = {}
        for url in [f"{address}?family={family}" for family in families] or [plain]:
            if url in self.recording.responses:
                metrics |= self.recording.find_response(url, self.at_s).get("metrics", {})
            elif url.endswith("family=auth_attempt_metrics"):
                metrics |= self.recording.find_response(f"{address}?family=identity", self.at_s).get("metrics", {})
            elif "family=stream_" not in url:  # Older recordings have no streams.
                self.unrecorded.add(url)
        if "auth_attempt_metrics" in families:
            metrics[_HTTP_ATTEMPTS] = self._api_requests
        body = "".join(f"{key} {metrics[key]}\n" for key in sorted(metrics))
        return self.recording.find_response(plain, self.at_s)["status"], body.encode()

    def _read_management(self, path: str, query: dict[str, list[str]]) -> tuple[int, Any]:
        root = f"{self.recording.url}/api/"
        kind, *names = [path] if root + path in self.recording.responses else map(unquote, path.split("/"))
        if not self.recording.find_response(f"{root}overview", self.at_s)["status"]:
            return 0, {}
        if path.startswith("auth/attempts/"):
            return 200, self._list_auth_attempts(by_source=path.endswith("/source"))
        if kind == "user-limits" and names:  # Every user that has limits is recorded.
            return 200, []
        if kind == "stream":
            kind = f"stream/{names.pop(0)}"
        if kind == "topic-permissions" and root + kind not in self.recording.responses:
            return 200, self._read_management("definitions", {})[1]["topic_permissions"]
        if kind == "vhosts" and len(names) == 2:
            return self._list_vhost_clients(*names)
        url = root + kind + ("?disable_stats=true" if kind == "queues" and "disable_stats" in query else "")
        if url not in self.recording.responses:
            return self._get_default(path)
        response = self.recording.find_response(url, self.at_s)
        if "items" not in response:
            return response["status"], response.get("value", {})
        value = self._select(kind, names, list(response["items"].values()))
        if value is None:
            return _NOT_FOUND
        if "columns" in query:
            value = _select_columns(value, _parse_columns(query["columns"][0].split(",")))
        if "page" in query:
            page, size = int(query["page"][0]), int(query.get("page_size", ["100"])[0])
            counts = {"page_count": -(-len(value) // size), "total_count": len(value), "filtered_count": len(value)}
            value = {"items": value[(page - 1) * size : page * size], "page": page, **counts}
        return 200, value

    def _list_vhost_clients(self, vhost: str, kind: str) -> tuple[int, Any]:
        status, items = self._read_management(kind, {})
        own = [one for one in items if one["vhost"] == vhost] if status == 200 else []
        return status, self._add_average_rates(own) if kind == "channels" else own

    def _add_average_rates(self, channels: list[dict[str, Any]]) -> list[dict[str, Any]]:
        """Add the last minute's rates, which RabbitMQ reports only on request."""
        earlier = {one["name"]: one for one in self.recording.list_items("channels", self.at_s - 60) or channels}
        completed = []
        for channel in channels:
            stats = dict(channel.get("message_stats", {}))
            before = earlier.get(channel["name"], {}).get("message_stats", {})
            for name in stats.keys() & {"ack", "drop_unroutable", "return_unroutable"}:
                rate = (stats[name] - before.get(name, 0)) / 60
                stats[f"{name}_details"] = {"rate": rate, **stats.get(f"{name}_details", {}), "avg_rate": rate}
            completed.append(channel | {"message_stats": stats} if stats else channel)
        return completed

    def _get_default(self, path: str) -> tuple[int, Any]:
        if f"{self.recording.url}/api/shovels" not in self.recording.responses:
            for prefix, response in _DEFAULTS.items():
                if path.startswith(prefix):
                    return response
        self.unrecorded.add(path)
        return _NOT_FOUND

    def _list_auth_attempts(self, *, by_source: bool) -> list[dict[str, Any]]:
        path = "auth/attempts/{node}/source" if by_source else "auth/attempts/{node}"
        is_recorded = f"{self.recording.url}/api/{path}" in self.recording.responses
        attempts = self.recording.list_items(path, self.at_s) if is_recorded else []
        own = [] if by_source else [{"protocol": "http", "auth_attempts": self._api_requests}]
        return [*own, *(one for one in attempts if one["protocol"] != "http")]

    def _select(self, kind: str, names: list[str], items: list[dict[str, Any]]) -> Any:
        """Return the part of a list that the rest of the path names, or None."""
        if names and kind not in {"channels", "connections", "nodes", "users", "vhosts"}:
            vhost, *names = names
            items = [item for item in items if item.get("queue", item)["vhost"] == vhost]
        if not names:
            return items
        item = next((item for item in items if (item.get("name") or "amq.default") == names[0]), None)
        if item is None or len(names) == 1:
            return item and self._add_details(kind, item)
        if names[1] == "bindings":
            end = "source" if names[-1] == "source" else "destination"
            bindings = self.recording.list_items("bindings", self.at_s)
            return [one for one in bindings if (one["vhost"], one[end]) == (item["vhost"], item["name"])]
        self.unrecorded.add("/".join([kind, *names]))
        return None

    def _add_details(self, kind: str, item: dict[str, Any]) -> dict[str, Any]:
        """Add what RabbitMQ reports only for a single object."""
        if kind == "queues":
            queue = {"name": item["name"], "vhost": item["vhost"]}
            consumers = self.recording.list_items("consumers", self.at_s)
            return item | {"consumer_details": [one for one in consumers if one["queue"] == queue]}
        return self._add_average_rates([item])[0] if kind == "channels" else item


def _parse_columns(columns: list[str]) -> dict[str, Any]:
    nested = defaultdict(list)
    for column in columns:
        name, _, rest = column.partition(".")
        nested[name].append(rest)
    return {name: _parse_columns(rests) if all(rests) else {} for name, rests in nested.items()}


def _select_columns(value: Any, columns: dict[str, Any]) -> Any:
    if columns and isinstance(value, list):
        return [_select_columns(item, columns) for item in value]
    if columns and isinstance(value, dict):
        return {name: _select_columns(value[name], nested) for name, nested in columns.items() if name in value}
    return value
