"""Shovels and federation links: what moves messages between queues and brokers, and how each stands. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass
from enum import StrEnum
from typing import Any
from urllib.parse import unquote

from brokers.rabbitmq.secrets import MASK
from brokers.rabbitmq.structs import ApiStruct

_QUOTED = re.compile(r'\\?"')
_URI = re.compile(r'amqps?://(?:(?!>>)[^\s"])*')


class LinkKind(StrEnum):
    """The kind of shovel or federation link."""

    SHOVEL = "shovel"
    FEDERATION = "federation_link"


class LinkState(StrEnum):
    """The state of a shovel or federation link. RabbitMQ restarts a failed one after a few seconds."""

    RUNNING = "running"
    # Connected, and slowed down by flow control.
    FLOW = "flow"
    # Connected, and waiting for a resource alarm on its target to clear.
    BLOCKED = "blocked"
    STARTING = "starting"
    FAILED = "failed"
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True, kw_only=True)
class Link:
    """One of them. `id` names it in calls. Addresses are without credentials, and empty for this broker itself.

    `begins` and `ends` are the exchange or queue there, as kind and name; None where that is not in this vhost.
    `moved` and `remaining` are messages; None where RabbitMQ does not report them, as up to 4.0.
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

    @property
    def here(self) -> tuple[str, str] | None:
        """The exchange or queue of this vhost where it begins, else where it ends."""
        return self.begins or self.ends


class ShovelInfo(ApiStruct, frozen=True, kw_only=True):
    """`GET /api/shovels`: those that run or failed. One that is declared and not there is about to start."""

    name: str = ""
    vhost: str = ""
    node: str | None = None
    state: str | None = None
    # Some versions report `blocked` and `flow` only here, with the state `running`.
    blocked_status: str | None = None
    reason: Any = None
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
    """`GET /api/parameters/shovel`: those that were declared."""

    name: str = ""
    vhost: str = ""
    value: dict[str, Any] | None = None


class FederationLinkInfo(ApiStruct, frozen=True, kw_only=True):
    """`GET /api/federation-links`."""

    id: str = ""
    vhost: str = ""
    upstream: str = ""
    node: str | None = None
    status: str | None = None
    error: Any = None
    uri: str | None = None
    exchange: str | None = None
    upstream_exchange: str | None = None
    queue: str | None = None
    upstream_queue: str | None = None


def shovels(statuses: Iterable[ShovelInfo], declared: Iterable[ShovelParameter]) -> list[Link]:
    """Return the shovels that run or failed, and those that were declared and are in neither state."""
    links = {(shovel.vhost, shovel.name): _shovel(shovel, {}) for shovel in statuses}
    for parameter in declared:
        key = parameter.vhost, parameter.name
        # RabbitMQ doesn't tell the ends of one that failed.
        if key not in links or not links[key].source:
            starting = ShovelInfo(name=parameter.name, vhost=parameter.vhost, state="starting")
            status = next((shovel for shovel in statuses if (shovel.vhost, shovel.name) == key), starting)
            links[key] = _shovel(status, parameter.value or {})
    return list(links.values())


def _shovel(shovel: ShovelInfo, value: dict[str, Any]) -> Link:
    source, target = _end(shovel, "src", value), _end(shovel, "dest", value)
    uris = shovel.src_uri or _uri(value, "src"), shovel.dest_uri or _uri(value, "dest")
    begins, ends = (
        end if end[0] != "address" and _is_in(uri, shovel.vhost) else None
        for end, uri in zip((source, target), uris, strict=True)
    )
    return Link(
        kind=LinkKind.SHOVEL,
        vhost=shovel.vhost,
        name=shovel.name,
        id=shovel.name,
        state=_state((shovel.state == "running" and shovel.blocked_status) or shovel.state),
        reason=_plain(shovel.reason),
        source=source[1],
        target=target[1],
        source_uri=_elsewhere(uris[0]),
        target_uri=_elsewhere(uris[1]),
        node=shovel.node or "",
        begins=begins,
        ends=ends,
        moved=shovel.forwarded,
        remaining=shovel.remaining if isinstance(shovel.remaining, int) else None,
    )


def _end(shovel: ShovelInfo, side: str, value: dict[str, Any]) -> tuple[str, str]:
    """Return the kind and name of one end: as its state tells, or as it was declared."""
    for kind in ("queue", "exchange", "address"):
        name = getattr(shovel, f"{side}_{kind}") or value.get(f"{side}-{kind}")
        if name:
            return kind, str(name)
    return "address", ""


def _uri(value: dict[str, Any], side: str) -> str:
    """Return the first of the addresses that were declared."""
    uris = value.get(f"{side}-uri")
    return str(uris[0] if isinstance(uris, list) and uris else uris or "")


def federation_links(statuses: Iterable[FederationLinkInfo]) -> list[Link]:
    """Return the links of federated exchanges and queues."""
    return [
        Link(
            kind=LinkKind.FEDERATION,
            vhost=link.vhost,
            name=link.upstream,
            id=link.id,
            state=_state(link.status),
            reason=_plain(link.error),
            source=link.upstream_exchange or link.upstream_queue or "",
            target=link.exchange or link.queue or "",
            source_uri=_elsewhere(link.uri),
            node=link.node or "",
            ends=("exchange", link.exchange) if link.exchange else ("queue", link.queue) if link.queue else None,
        )
        for link in statuses
    ]


def _state(status: str | None) -> LinkState:
    if status in {"running", "flow", "blocked", "starting"}:
        return LinkState(status)
    return LinkState.FAILED if status in {"terminated", "error", "shutdown"} else LinkState.UNKNOWN


def _plain(reason: object) -> str:
    """Return a reason without credentials and without the quotes of Erlang's strings."""
    text = _URI.sub(lambda uri: _elsewhere(uri[0]) or "this broker", str(reason or ""))
    return _QUOTED.sub("", text).strip("{}")


def _is_in(uri: str, vhost: str) -> bool:
    """Tell whether an address means a vhost of this broker: `amqp:///orders`. `amqp://` is its vhost `/`."""
    place, _, path = uri.partition("://")[2].partition("?")[0].partition("/")
    return not place and (unquote(path) or "/") == vhost


def _elsewhere(uri: str | None) -> str:
    """Return an address without credentials and settings, empty where it is this broker."""
    before_query, _, query = (uri or "").partition("?")
    scheme, _, rest = before_query.partition("://")
    if "@" in query:  # the ? may be part of an unescaped password, so any part could be secret
        return f"{scheme}://{MASK}"
    place = rest.rpartition("@")[2]
    return "" if not place or place.startswith("/") else f"{scheme}://{place}"
