"""Converts the status of shovels and federation links to a common `Link` type."""

import re
from collections.abc import Iterable
from dataclasses import dataclass
from enum import StrEnum
from typing import Any
from urllib.parse import unquote

from brokers.rabbitmq.management.structs import ApiStruct
from brokers.rabbitmq.secrets import MASK

_QUOTED = re.compile(r'\\?"')
_URI = re.compile(r'amqps?://(?:(?!>>)[^\s"])*')


class LinkKind(StrEnum):
    """Whether a link is a shovel or a federation link."""

    SHOVEL = "shovel"
    FEDERATION = "federation_link"


class LinkState(StrEnum):
    """The state of a shovel or federation link."""

    RUNNING = "running"
    # Connected, but throttled by flow control.
    FLOW = "flow"
    # Connected, but waiting for a resource alarm on the target to clear.
    BLOCKED = "blocked"
    STARTING = "starting"
    FAILED = "failed"
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True, kw_only=True)
class Link:
    """A shovel or federation link.

    - `id` identifies the link in management API calls.
    - `begins` and `ends` are the source and target, such as `("queue", "orders")`. Each is None if it is outside the
      link's vhost.
    - `moved` and `remaining` are message counts, which RabbitMQ 4.0 and earlier don't report.
    - `source_uri` and `target_uri` never contain credentials, and are empty if they refer to the local broker.
    """

    kind: LinkKind
    vhost: str
    name: str
    id: str
    state: LinkState
    reason: str = ""
    source: str = ""
    target: str = ""
    source_uri: str = ""
    target_uri: str = ""
    node: str = ""
    begins: tuple[str, str] | None = None
    ends: tuple[str, str] | None = None
    moved: int | None = None
    remaining: int | None = None
    # RabbitMQ's timestamp of the last change of state.
    changed_at: str = ""
    # The vhost, kind and name of the target and of a source queue. A URI with a host can also refer to this broker.
    endpoints: tuple[tuple[str, str, str], ...] = ()
    # The vhost and name of the queue that a shovel reads, on whichever broker.
    source_queue: tuple[str, str] | None = None

    @property
    def local_queue_or_exchange(self) -> tuple[str, str] | None:
        """The kind and name of the end that is in the link's vhost: the source if both are, and None if neither is."""
        return self.begins or self.ends


class ShovelInfo(ApiStruct, frozen=True, kw_only=True):
    """A shovel's status from `GET /api/shovels`, which omits shovels that are still starting."""

    name: str = ""
    vhost: str = ""
    node: str | None = None
    state: str | None = None
    # Some versions report `blocked` and `flow` only here, with the state `running`.
    blocked_status: str | None = None
    reason: Any = None
    timestamp: Any = None
    src_uri: str | None = None
    dest_uri: str | None = None
    src_queue: str | None = None
    src_exchange: str | None = None
    src_address: str | None = None
    dest_queue: str | None = None
    dest_exchange: str | None = None
    dest_address: str | None = None
    forwarded: int | None = None
    remaining: int | str | None = None


class ShovelParameter(ApiStruct, frozen=True, kw_only=True):
    """A declared shovel from `GET /api/parameters/shovel`."""

    name: str = ""
    vhost: str = ""
    value: dict[str, Any] | None = None


class FederationLinkInfo(ApiStruct, frozen=True, kw_only=True):
    """A federation link from `GET /api/federation-links`."""

    id: str = ""
    vhost: str = ""
    upstream: str = ""
    node: str | None = None
    status: str | None = None
    error: Any = None
    timestamp: Any = None
    uri: str | None = None
    exchange: str | None = None
    upstream_exchange: str | None = None
    queue: str | None = None
    upstream_queue: str | None = None


def build_shovel_links(statuses: Iterable[ShovelInfo], declared: Iterable[ShovelParameter]) -> list[Link]:
    """Return a Link for every shovel, including declared shovels that have not started yet."""
    links = {(shovel.vhost, shovel.name): _build_shovel_link(shovel, {}) for shovel in statuses}
    for parameter in declared:
        key = parameter.vhost, parameter.name
        # RabbitMQ doesn't report the source and target of a failed shovel.
        if key not in links or not links[key].source:
            starting = ShovelInfo(name=parameter.name, vhost=parameter.vhost, state="starting")
            status = next((shovel for shovel in statuses if (shovel.vhost, shovel.name) == key), starting)
            links[key] = _build_shovel_link(status, parameter.value or {})
    return list(links.values())


def _build_shovel_link(shovel: ShovelInfo, value: dict[str, Any]) -> Link:
    source = _get_shovel_source_or_target(shovel, "src", value)
    target = _get_shovel_source_or_target(shovel, "dest", value)
    uris = shovel.src_uri or _get_declared_uri(value, "src"), shovel.dest_uri or _get_declared_uri(value, "dest")
    begins, ends = (
        end if end[0] != "address" and _is_local_vhost_uri(uri, shovel.vhost) else None
        for end, uri in zip((source, target), uris, strict=True)
    )
    endpoints = [(_get_uri_vhost(uris[1]), *target)] if target[0] != "address" else []
    if source[0] == "queue":
        endpoints.append((_get_uri_vhost(uris[0]), *source))
    return Link(
        kind=LinkKind.SHOVEL,
        vhost=shovel.vhost,
        name=shovel.name,
        id=shovel.name,
        state=_parse_link_state((shovel.state == "running" and shovel.blocked_status) or shovel.state),
        reason=_clean_failure_reason(shovel.reason),
        source=source[1],
        target=target[1],
        source_uri=_format_remote_uri(uris[0]),
        target_uri=_format_remote_uri(uris[1]),
        node=shovel.node or "",
        begins=begins,
        ends=ends,
        moved=shovel.forwarded,
        remaining=shovel.remaining if isinstance(shovel.remaining, int) else None,
        changed_at=str(shovel.timestamp or ""),
        endpoints=tuple(endpoints),
        source_queue=_find_source_queue(uris[0], *source, shovel.vhost),
    )


def _find_source_queue(uri: str, kind: str, name: str, shovel_vhost: str) -> tuple[str, str] | None:
    if kind == "queue":
        return _get_uri_vhost(uri), name
    if kind == "exchange" or not name:
        return None
    # AMQP 1.0 has the vhost in the URI's query, which a shovel's status may omit.
    vhost = re.search(r"hostname=vhost:([^&]+)", unquote(uri))
    return vhost[1] if vhost else shovel_vhost, unquote(re.sub(r"^/(queues?|amq/queue)/", "", name))


def _get_shovel_source_or_target(shovel: ShovelInfo, side: str, value: dict[str, Any]) -> tuple[str, str]:
    """Return the kind and name of a shovel's source or target."""
    for kind in ("queue", "exchange", "address"):
        name = getattr(shovel, f"{side}_{kind}") or value.get(f"{side}-{kind}")
        if name:
            return kind, str(name)
    return "address", ""


def _get_declared_uri(value: dict[str, Any], side: str) -> str:
    """Return the first URI that was declared for a shovel's source or target."""
    uris = value.get(f"{side}-uri")
    return str(uris[0] if isinstance(uris, list) and uris else uris or "")


def build_federation_links(statuses: Iterable[FederationLinkInfo]) -> list[Link]:
    return [
        Link(
            kind=LinkKind.FEDERATION,
            vhost=link.vhost,
            name=link.upstream,
            id=link.id,
            state=_parse_link_state(link.status),
            reason=_clean_failure_reason(link.error),
            source=link.upstream_exchange or link.upstream_queue or "",
            target=link.exchange or link.queue or "",
            source_uri=_format_remote_uri(link.uri),
            node=link.node or "",
            ends=("exchange", link.exchange) if link.exchange else ("queue", link.queue) if link.queue else None,
            changed_at=str(link.timestamp or ""),
            endpoints=((link.vhost, "exchange" if link.exchange else "queue", link.exchange or link.queue or ""),),
        )
        for link in statuses
    ]


def _parse_link_state(status: str | None) -> LinkState:
    if status in {"running", "flow", "blocked", "starting"}:
        return LinkState(status)
    return LinkState.FAILED if status in {"terminated", "error", "shutdown"} else LinkState.UNKNOWN


def _clean_failure_reason(reason: object) -> str:
    """Return a link's error message with credentials and Erlang quoting removed."""
    text = _URI.sub(lambda uri: _format_remote_uri(uri[0]) or "this broker", str(reason or ""))
    return _QUOTED.sub("", text).strip("{}")


def _is_local_vhost_uri(uri: str, vhost: str) -> bool:
    """Return whether an AMQP URI refers to the given vhost on the local broker.

    A local URI has no host. For example, `amqp:///orders` is the vhost `orders`, and `amqp://` is the vhost `/`.
    """
    place, _, path = uri.partition("://")[2].partition("?")[0].partition("/")
    return not place and (unquote(path) or "/") == vhost


def _get_uri_vhost(uri: str) -> str:
    place = uri.partition("://")[2].rpartition("@")[2].partition("?")[0]
    return unquote(place.partition("/")[2]) or "/"


def _format_remote_uri(uri: str | None) -> str:
    """Return an AMQP URI without its credentials and query string, or "" if the URI has no host."""
    before_query, _, query = (uri or "").partition("?")
    scheme, _, rest = before_query.partition("://")
    if "@" in query:  # the ? may be part of an unescaped password, so any part could be secret
        return f"{scheme}://{MASK}"
    place = rest.rpartition("@")[2]
    return "" if not place or place.startswith("/") else f"{scheme}://{place}"
