"""Which calls of the management API the gateway knows, and the right that each takes. What isn't here is refused."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum
from typing import Final

from brokers.rabbitmq.operations.operation import Right
from brokers.rabbitmq.operations.table import OPERATIONS


class Needs(StrEnum):
    """What a person needs: on the vhost that the address names, else on the broker as a whole."""

    SEE = "see"
    # What names a vhost in each of its items is cut to those that the person sees.
    SEE_ITEMS = "see items"
    # Anybody who sees the broker: figures are left out for those who see only some of its vhosts.
    SEE_BROKER = "see broker"
    REPLAY = "replay"
    PURGE = "purge"
    CLOSE = "close"
    MANAGE = "manage"
    # On the broker, whatever vhost the address names: it reaches further than that vhost, or tells secrets.
    ADMINISTER = "administer"


@dataclass(frozen=True, slots=True)
class Route:
    """A call: method and address after `/api/`, where `{…}` stands for a name. `action` names it in the audit trail."""

    call: str
    needs: Needs
    action: str = ""

    def values(self, segments: Sequence[str]) -> dict[str, str] | None:
        """Return the names in an address, None where it is another one."""
        parts = self.call.partition(" ")[2].split("/")
        if len(parts) != len(segments):
            return None
        names = {}
        for part, segment in zip(parts, segments, strict=True):
            if part.startswith("{"):
                names[part.strip("{}").partition(":")[0]] = segment
            elif part != segment:
                return None
        return names


_SEEN_BY_ALL: Final = ("overview", "whoami", "cluster-name", "version", "extensions")
_SEEN_BY_ITEM: Final = (
    *("queues", "exchanges", "bindings", "connections", "channels", "consumers"),
    *("policies", "operator-policies", "vhosts"),
    # It looks like the queues of a vhost `detailed`, and has those of all vhosts.
    "queues/detailed",
    "users/{user}/queues",
    *("stream/connections", "stream/consumers", "stream/publishers"),
)
_SEEN: Final = (
    "queues/{vhost}",
    "queues/{vhost}/{name}",
    "queues/{vhost}/{name}/bindings",
    "exchanges/{vhost}",
    "exchanges/{vhost}/{name}",
    "exchanges/{vhost}/{name}/bindings/source",
    "exchanges/{vhost}/{name}/bindings/destination",
    "bindings/{vhost}",
    "bindings/{vhost}/e/{source}/q/{destination}",
    "bindings/{vhost}/e/{source}/e/{destination}",
    "bindings/{vhost}/e/{source}/q/{destination}/{properties_key}",
    "bindings/{vhost}/e/{source}/e/{destination}/{properties_key}",
    "consumers/{vhost}",
    "policies/{vhost}",
    "policies/{vhost}/{name}",
    "operator-policies/{vhost}",
    "operator-policies/{vhost}/{name}",
    "vhosts/{vhost}",
    "vhosts/{vhost}/connections",
    "vhosts/{vhost}/channels",
    "vhost-limits/{vhost}",
    "stream/connections/{vhost}",
    "stream/connections/{vhost}/{name}",
    "stream/connections/{vhost}/{name}/consumers",
    "stream/connections/{vhost}/{name}/publishers",
    "stream/consumers/{vhost}",
    "stream/publishers/{vhost}",
    "stream/publishers/{vhost}/{name}",
    "stream/{vhost}/{name}/tracking",
    "queues/quorum/{vhost}/{name}/status",
    "shovels/{vhost}",
    "federation-links/{vhost}",
    "federation-links/{vhost}/state/down",
    "aliveness-test/{vhost}",
    "health/checks/quorum-queues-without-elected-leaders/vhost/{vhost}",
    "health/checks/quorum-queues-without-elected-leaders/vhost/{vhost}/pattern/{pattern}",
    # Without a vhost in the address: the broker as a whole.
    "nodes",
    "nodes/{node}",
    "nodes/{node}/memory",
    "nodes/{node}/memory/relative",
    "nodes/{node}/memory/ets",
    "nodes/{node}/memory/ets/relative",
    "nodes/{node}/memory/ets/{filter}",
    "nodes/{node}/memory/ets/{filter}/relative",
    "auth/attempts/{node}",
    "auth/attempts/{node}/source",
    "feature-flags",
    "deprecated-features",
    "deprecated-features/used",
    "shovels",
    "federation-links",
    "federation-links/state/down",
    "connections/{name}",
    "connections/{name}/channels",
    "connections/{name}/sessions",
    "connections/username/{user}",
    "channels/{name}",
    "health/checks/alarms",
    "health/checks/local-alarms",
    "health/checks/virtual-hosts",
    "health/checks/node-is-quorum-critical",
    "health/checks/node-is-mirror-sync-critical",
    "health/checks/certificate-expiration/{within}/{unit}",
    "health/checks/port-listener/{port}",
    "health/checks/protocol-listener/{protocol}",
    "health/checks/is-in-service",
    "health/checks/ready-to-serve-clients",
    "health/checks/below-node-connection-limit",
    "health/checks/metadata-store/initialized",
    "health/checks/metadata-store/initialized/with-data",
    "health/checks/quorum-queues-without-elected-leaders/all-vhosts",
    "health/checks/quorum-queues-without-elected-leaders/all-vhosts/pattern/{pattern}",
    "health/checks/reached-target-cluster-size",
    "healthchecks/node",
    "healthchecks/node/{node}",
)
# Passwords stand in URIs of parameters, their hashes in definitions and users.
_TELLS_SECRETS: Final = (
    "all-configuration",
    "definitions",
    "definitions/{vhost}",
    "users",
    "users/without-permissions",
    "users/{user}",
    "users/{user}/permissions",
    "users/{user}/topic-permissions",
    "permissions",
    "permissions/{vhost}/{user}",
    "topic-permissions",
    "topic-permissions/{vhost}/{user}",
    "topic-permissions/{vhost}/{user}/{exchange}",
    "vhosts/{vhost}/permissions",
    "vhosts/{vhost}/topic-permissions",
    "parameters",
    "parameters/{component}",
    "parameters/{component}/{vhost}",
    "parameters/{component}/{vhost}/{name}",
    "shovels/vhost/{vhost}/{name}",
    "global-parameters",
    "global-parameters/{name}",
    "vhost-limits",
    "user-limits",
    "user-limits/{user}",
)
_CHANGES: Final = (
    # Where the messages go back to their queue, this is a look and takes the power to look.
    Route("POST queues/{vhost}/{name}/get", Needs.PURGE, "messages.get"),
    Route("POST exchanges/{vhost}/{name}/publish", Needs.REPLAY, "messages.publish"),
    # Synchronizes mirrors on 3.x. RabbitMQ requires the administrator tag for it.
    Route("POST queues/{vhost}/{name}/actions", Needs.ADMINISTER, "queue.action"),
    Route("DELETE stream/connections/{vhost}/{name}", Needs.CLOSE, "connection.close"),
    Route("POST all-configuration", Needs.ADMINISTER, "definitions.import"),
    Route("POST definitions", Needs.ADMINISTER, "definitions.import"),
    Route("POST definitions/{vhost}", Needs.ADMINISTER, "definitions.import"),
    # Of all vhosts: on the broker.
    Route("DELETE connections/username/{user}", Needs.CLOSE, "connection.close_of_user"),
    Route("POST users/bulk-delete", Needs.ADMINISTER, "user.delete"),
    Route("DELETE topic-permissions/{vhost}/{user}", Needs.ADMINISTER, "topic_permission.delete"),
    Route("DELETE vhosts/{vhost}", Needs.ADMINISTER, "vhost.delete"),
    Route("PUT vhost-limits/{vhost}/{limit}", Needs.ADMINISTER, "vhost_limit.set"),
    Route("DELETE vhost-limits/{vhost}/{limit}", Needs.ADMINISTER, "vhost_limit.clear"),
    Route("PUT user-limits/{user}/{limit}", Needs.ADMINISTER, "user_limit.set"),
    Route("DELETE user-limits/{user}/{limit}", Needs.ADMINISTER, "user_limit.clear"),
    # A shovel's URI may lead into any vhost of the broker.
    Route("PUT parameters/{component}/{vhost}/{name}", Needs.ADMINISTER, "parameter.set"),
    Route("DELETE parameters/{component}/{vhost}/{name}", Needs.ADMINISTER, "parameter.clear"),
    Route("DELETE shovels/vhost/{vhost}/{name}", Needs.ADMINISTER, "shovel.delete"),
    Route("PUT global-parameters/{name}", Needs.ADMINISTER, "global_parameter.set"),
    Route("DELETE global-parameters/{name}", Needs.ADMINISTER, "global_parameter.clear"),
)
# Before 4.1 the broker's own aliveness test declares a queue and publishes to it. Users without the replay permission
# get the read-only check instead.
PUBLISHING_ALIVENESS_TEST: Final = Route("GET aliveness-test/{vhost}", Needs.REPLAY, "aliveness_test")
_RIGHTS: Final = {
    Right.MANAGE: Needs.MANAGE,
    Right.MANAGE_BROKER: Needs.ADMINISTER,
    Right.PURGE: Needs.PURGE,
    Right.CLOSE: Needs.CLOSE,
}


def _all() -> Iterator[Route]:
    yield from (Route(f"GET {path}", Needs.SEE_BROKER) for path in _SEEN_BY_ALL)
    yield from (Route(f"GET {path}", Needs.SEE_ITEMS) for path in _SEEN_BY_ITEM)
    yield from (Route(f"GET {path}", Needs.ADMINISTER) for path in _TELLS_SECRETS)
    yield from (Route(f"GET {path}", Needs.SEE) for path in _SEEN)
    yield from _CHANGES
    # Parameters stand above with the right that they take, whatever is in them.
    for operation in OPERATIONS.values():
        yield Route(operation.call, _RIGHTS[operation.right], operation.name)


_ROUTES: Final = tuple(_all())


def route_of(method: str, segments: Sequence[str]) -> tuple[Route, Mapping[str, str]] | None:
    """Return the first route that a call takes, with the names in its address; None for one that isn't known."""
    for route in _ROUTES:
        if route.call.startswith(f"{method} "):
            values = route.values(segments)
            if values is not None:
                return route, values
    return None
