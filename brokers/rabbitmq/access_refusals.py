"""Which permission is missing when the management API refuses a user that did sign in. Pure.

RabbitMQ answers 401 as for a wrong password, and names neither permission nor vhost [measured on 3.10 and 4.3].
Both follow from the request.
"""

from __future__ import annotations

from urllib.parse import unquote, urlsplit

from brokers.rabbitmq.endpoint import Endpoint
from brokers.rabbitmq.errors import (
    GRANT_LEVEL,
    AnswerError,
    ErrorKind,
    NoPermissionRowError,
    PermissionRefusedError,
    quoted,
)

_KINDS = {"queues": "queue", "exchanges": "exchange", "q": "queue", "e": "exchange"}
_SETTINGS = frozenset({"policies", "operator-policies", "parameters", "vhost-limits"})


def access_refused(url: str, reason: str, endpoint: Endpoint) -> AnswerError | None:
    """Return the error for a 401 that is about permissions, or None if `reason` is about something else."""
    collection, rest = _split(url, endpoint)
    if not rest:
        return None
    vhost, user, where = rest[0], endpoint.username or "the token", endpoint.address
    if "access virtual host" in reason:
        return NoPermissionRowError(vhost, endpoint.username, where, status=401, remedy=GRANT_LEVEL)
    if "access object" in reason and collection in _SETTINGS:
        needs = "the policymaker tag and permissions in the vhost"
        return PermissionRefusedError(user, needs, collection.replace("-", " "), vhost, where, status=401)
    if not reason.startswith("Access refused"):
        return None
    resource, needs = _needed(collection, rest[1:])
    if collection in _KINDS and len(rest) == 2 and rest[1].startswith("amq."):
        sentence = f"{where} refused to change {resource}: names that start with amq. are reserved."
        return AnswerError(ErrorKind.REFUSED_REQUEST, sentence, "Use another name.", status=401)
    return PermissionRefusedError(user, needs, resource, vhost, where, status=401)


def missing_row_hint(url: str, endpoint: Endpoint) -> str:
    """Return advice for a 404 in a vhost, which is also how 4.3 refuses a user without a permission row."""
    collection, rest = _split(url, endpoint)
    if not rest or collection not in {"queues", "exchanges", "bindings", *_SETTINGS}:
        return ""
    return f" Also check that {endpoint.username or 'the token'} has permissions in vhost {quoted(rest[0])}."


def _split(url: str, endpoint: Endpoint) -> tuple[str, list[str]]:
    """Return the first segment after `/api/`, and the segments from the vhost on."""
    path = urlsplit(url).path.removeprefix(urlsplit(endpoint.management_url).path).removeprefix("/api/")
    collection, *rest = (unquote(segment) for segment in path.split("/"))
    return collection, rest[1:] if collection in {"parameters", "stream"} else rest


def _needed(collection: str, rest: list[str]) -> tuple[str, str]:
    """Return the resource and the permissions that a request needs; `rest` is the path after the vhost."""
    match collection, rest:
        case "queues", [name, "contents" | "get"]:
            return f"queue {quoted(name)}", "the read permission"
        case (("queues" | "exchanges"), [name]):
            other = "a dead-letter" if collection == "queues" else "an alternate"
            needs = f"the configure permission (to declare it with {other} exchange, also read and write)"
            return f"{_KINDS[collection]} {quoted(name)}", needs
        case "bindings", ["e", source, "q" | "e" as kind, destination, *_]:
            target = f"{_KINDS[kind]} {quoted(destination)}"
            return "a binding", f"the read permission on exchange {quoted(source)} and the write permission on {target}"
    return collection, "the configure, write and read permissions"
