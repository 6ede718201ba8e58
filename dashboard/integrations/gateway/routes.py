"""The management API routes that the gateway allows, and the permission that each requires."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum
from typing import Final

from brokers.rabbitmq.operations.operation import RequiredPermission
from brokers.rabbitmq.operations.table import OPERATIONS


class RouteRequirement(StrEnum):
    """The permission that a route requires on the vhost in its URL, or on the whole broker if the URL has none."""

    SEE = "see"
    # A list that is filtered to the vhosts that the user can see.
    SEE_ITEMS = "see items"
    # Allowed for anyone who can see the broker. Broker-wide metrics are hidden from users limited to some vhosts.
    SEE_BROKER = "see broker"
    REPLAY = "replay"
    PURGE = "purge"
    CLOSE = "close"
    MANAGE = "manage"
    # Required on the whole broker even if the URL names a vhost, because the route affects other vhosts or reveals
    # secrets.
    ADMINISTER = "administer"


@dataclass(frozen=True, slots=True)
class Route:
    """A management API route that the gateway allows.

    - `call`: the HTTP method, followed by the path after `/api/`. The path can have `{…}` placeholders.
    - `action`: the name under which requests to this route appear in the audit log.
    """

    call: str
    needs: RouteRequirement
    action: str = ""

    def match_path(self, segments: Sequence[str]) -> dict[str, str] | None:
        """Return the placeholder values if the path matches this route, otherwise None."""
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
    # This looks like the queues of a vhost named `detailed`, but lists the queues of all vhosts.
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
    # These URLs name no vhost, so they require access to the whole broker.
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
# Parameter URIs contain passwords, and definitions and users contain password hashes.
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
    # A `get` that requeues the messages is handled as a peek, and requires the peek permission instead.
    Route("POST queues/{vhost}/{name}/get", RouteRequirement.PURGE, "messages.get"),
    Route("POST exchanges/{vhost}/{name}/publish", RouteRequirement.REPLAY, "messages.publish"),
    # Synchronizes mirrors on 3.x. RabbitMQ requires the administrator tag for it.
    Route("POST queues/{vhost}/{name}/actions", RouteRequirement.ADMINISTER, "queue.action"),
    Route("DELETE stream/connections/{vhost}/{name}", RouteRequirement.CLOSE, "connection.close"),
    Route("POST all-configuration", RouteRequirement.ADMINISTER, "definitions.import"),
    Route("POST definitions", RouteRequirement.ADMINISTER, "definitions.import"),
    Route("POST definitions/{vhost}", RouteRequirement.ADMINISTER, "definitions.import"),
    # This affects all vhosts, so it requires the permission on the whole broker.
    Route("DELETE connections/username/{user}", RouteRequirement.CLOSE, "connection.close_of_user"),
    Route("POST users/bulk-delete", RouteRequirement.ADMINISTER, "user.delete"),
    Route("DELETE topic-permissions/{vhost}/{user}", RouteRequirement.ADMINISTER, "topic_permission.delete"),
    Route("DELETE vhosts/{vhost}", RouteRequirement.ADMINISTER, "vhost.delete"),
    Route("PUT vhost-limits/{vhost}/{limit}", RouteRequirement.ADMINISTER, "vhost_limit.set"),
    Route("DELETE vhost-limits/{vhost}/{limit}", RouteRequirement.ADMINISTER, "vhost_limit.clear"),
    Route("PUT user-limits/{user}/{limit}", RouteRequirement.ADMINISTER, "user_limit.set"),
    Route("DELETE user-limits/{user}/{limit}", RouteRequirement.ADMINISTER, "user_limit.clear"),
    # A shovel's URI can point to any vhost on the broker.
    Route("PUT parameters/{component}/{vhost}/{name}", RouteRequirement.ADMINISTER, "parameter.set"),
    Route("DELETE parameters/{component}/{vhost}/{name}", RouteRequirement.ADMINISTER, "parameter.clear"),
    Route("DELETE shovels/vhost/{vhost}/{name}", RouteRequirement.ADMINISTER, "shovel.delete"),
    Route("PUT global-parameters/{name}", RouteRequirement.ADMINISTER, "global_parameter.set"),
    Route("DELETE global-parameters/{name}", RouteRequirement.ADMINISTER, "global_parameter.clear"),
)
# Before 4.1 the broker's own aliveness test declares a queue and publishes to it. Users without the replay permission
# get the read-only check instead.
PUBLISHING_ALIVENESS_TEST: Final = Route("GET aliveness-test/{vhost}", RouteRequirement.REPLAY, "aliveness_test")
_RIGHTS: Final = {
    RequiredPermission.MANAGE: RouteRequirement.MANAGE,
    RequiredPermission.MANAGE_BROKER: RouteRequirement.ADMINISTER,
    RequiredPermission.PURGE: RouteRequirement.PURGE,
    RequiredPermission.CLOSE: RouteRequirement.CLOSE,
}


def _generate_routes() -> Iterator[Route]:
    yield from (Route(f"GET {path}", RouteRequirement.SEE_BROKER) for path in _SEEN_BY_ALL)
    yield from (Route(f"GET {path}", RouteRequirement.SEE_ITEMS) for path in _SEEN_BY_ITEM)
    yield from (Route(f"GET {path}", RouteRequirement.ADMINISTER) for path in _TELLS_SECRETS)
    yield from (Route(f"GET {path}", RouteRequirement.SEE) for path in _SEEN)
    yield from _CHANGES
    # The parameter routes above match first, so their stricter permission applies to every kind of parameter.
    for operation in OPERATIONS.values():
        yield Route(operation.call, _RIGHTS[operation.right], operation.name)


_ROUTES: Final = tuple(_generate_routes())


def find_route(method: str, segments: Sequence[str]) -> tuple[Route, Mapping[str, str]] | None:
    """Return the first matching route and its placeholder values, or None if no route matches."""
    for route in _ROUTES:
        if route.call.startswith(f"{method} "):
            values = route.match_path(segments)
            if values is not None:
                return route, values
    return None
