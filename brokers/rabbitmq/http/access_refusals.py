"""Determines which permission is missing when the management API refuses an authenticated user.

RabbitMQ 3.10 and 4.3 respond with status 401, as they do for a wrong password. The response doesn't name the missing
permission or the vhost, so this module infers them from the request.
"""

from urllib.parse import unquote, urlsplit

from brokers.rabbitmq.endpoint import Endpoint
from brokers.rabbitmq.errors import (
    GRANT_LEVEL,
    GRANT_TOPICS,
    ErrorKind,
    NoVhostPermissionsError,
    PermissionRefusedError,
    ResponseError,
    quote_name,
)

_KINDS = {"queues": "queue", "exchanges": "exchange", "q": "queue", "e": "exchange"}
_SETTINGS = frozenset({"policies", "operator-policies", "parameters", "vhost-limits"})


def build_access_error(url: str, reason: str, endpoint: Endpoint) -> ResponseError | None:
    """Return the error for a 401 caused by missing permissions, or None if it has another cause."""
    collection, rest = _split_api_path(url, endpoint)
    if not rest:
        return None
    vhost, user, where = rest[0], endpoint.username or "the token", endpoint.address
    if "access virtual host" in reason:
        return NoVhostPermissionsError(vhost, endpoint.username, where, status=401, remedy=GRANT_LEVEL)
    if "access object" in reason and collection in _SETTINGS:
        needs = "the policymaker tag and permissions in the vhost"
        return PermissionRefusedError(user, needs, collection.replace("-", " "), vhost, where, status=401)
    if not reason.startswith("Access refused"):
        return None
    resource, needs = _describe_required_permissions(collection, rest[1:])
    if collection in _KINDS and len(rest) == 2 and rest[1].startswith("amq."):
        detail = f"{where} refused to change {resource}: names that start with amq. are reserved."
        return ResponseError(ErrorKind.REFUSED_REQUEST, detail, "Use another name.", status=401)
    remedy = f"{GRANT_LEVEL} {GRANT_TOPICS}" if collection == "bindings" else GRANT_LEVEL
    return PermissionRefusedError(user, needs, resource, vhost, where, status=401, remedy=remedy)


def build_permission_hint(url: str, endpoint: Endpoint) -> str:
    """Return a sentence for a 404, or "". RabbitMQ 4.3 also sends 404 if the user has no permissions in the vhost."""
    collection, rest = _split_api_path(url, endpoint)
    if not rest or collection not in {"queues", "exchanges", "bindings", *_SETTINGS}:
        return ""
    return f" Also check that {endpoint.username or 'the token'} has permissions in vhost {quote_name(rest[0])}."


def _split_api_path(url: str, endpoint: Endpoint) -> tuple[str, list[str]]:
    """Split a management API URL into its resource type, such as `queues`, and the remaining path segments."""
    path = urlsplit(url).path.removeprefix(urlsplit(endpoint.management_url).path).removeprefix("/api/")
    collection, *rest = (unquote(segment) for segment in path.split("/"))
    return collection, rest[1:] if collection in {"parameters", "stream"} else rest


def _describe_required_permissions(collection: str, rest: list[str]) -> tuple[str, str]:
    """Return the object that a request accesses and the permissions it requires. `rest` is the path after the vhost."""
    match collection, rest:
        case "queues", [name, "contents" | "get"]:
            return f"queue {quote_name(name)}", "the read permission"
        case (("queues" | "exchanges"), [name]):
            other = "a dead-letter" if collection == "queues" else "an alternate"
            needs = f"the configure permission (to declare it with {other} exchange, also read and write)"
            return f"{_KINDS[collection]} {quote_name(name)}", needs
        case "bindings", ["e", source, "q" | "e" as kind, destination, *_]:
            target = f"{_KINDS[kind]} {quote_name(destination)}"
            return (
                "a binding",
                f"the read permission on exchange {quote_name(source)} and the write permission on {target}",
            )
    return collection, "the configure, write and read permissions"
