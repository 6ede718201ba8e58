"""From an answer of the management API that is not the wanted one to a typed error with a sentence."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import contextmanager
from http import HTTPStatus

import msgspec

from brokers.rabbitmq.access_refusals import access_refused, missing_row_hint
from brokers.rabbitmq.decoding import MalformedError, decode_one
from brokers.rabbitmq.endpoint import Endpoint, address_of
from brokers.rabbitmq.errors import (
    GRANT_LEVEL,
    AnswerError,
    ErrorKind,
    ForbiddenError,
    NotFoundError,
    RejectedError,
    ServerSideError,
    UnauthorisedError,
    clipped,
    quoted,
    unwrapped,
)
from brokers.rabbitmq.http import Answer
from brokers.rabbitmq.structs import Refusal

_TITLE = re.compile(rb"<title[^>]*>([^<]{1,3000})", re.IGNORECASE)


# "Not monitor user": how 3.10 to 4.3 refuse, with 401, somebody who did sign in and lacks a tag [measured].
_NOT_TAGGED = re.compile(r"^not (\w+) user$")
_TAGS = {"monitor": "monitoring", "administrator": "administrator", "policymaker": "policymaker"}


def refusal(answer: Answer, endpoint: Endpoint, *, missing_tag: str = "management", root: bool = False) -> AnswerError:
    """Return what a status other than 200 means. `root` where the path is one that every broker with the plugin has."""
    where = endpoint.address
    reason = reason_of(answer, endpoint)
    user = endpoint.username or "USER"
    who = endpoint.username or ("the token" if endpoint.token else "nobody")
    status = answer.status
    if status == HTTPStatus.UNAUTHORIZED:
        return access_refused(answer.url, reason, endpoint) or _unauthorised(where, who, reason, endpoint)
    if status == HTTPStatus.FORBIDDEN:
        return ForbiddenError(
            f"{where} denied this request for {who}{_because(reason)}.",
            f"Give the user the {missing_tag} tag: rabbitmqctl set_user_tags {user} {missing_tag}",
            missing_tag=missing_tag,
            status=status,
        )
    if status == HTTPStatus.NOT_FOUND and root:
        return AnswerError(
            ErrorKind.PLUGIN_OFF,
            f"{where} is reachable, but there is no management API at {endpoint.management_url}/api/ (404).",
            "Enable the plugin: rabbitmq-plugins enable rabbitmq_management. If you use a proxy, add its path "
            "prefix to the URL.",
            status=status,
        )
    if status == HTTPStatus.NOT_FOUND:
        return NotFoundError(
            ErrorKind.NOT_FOUND,
            f"Not found on {where}{_because(reason)} (404).",
            "The object may have been deleted, or this RabbitMQ version may not support it."
            + missing_row_hint(answer.url, endpoint),
            status=status,
        )
    if status >= 500:
        return ServerSideError(
            ErrorKind.SERVER_ERROR,
            f"{where} returned HTTP {status}{_because(reason)}.",
            "Check the broker's log. HTTP 502, 503 and 504 usually come from a proxy that can't reach the broker.",
            status=status,
        )
    if "page_out_of_range" in reason or "page out of range" in reason.lower():
        return AnswerError(
            ErrorKind.PAGE_OUT_OF_RANGE,
            f"The requested page does not exist on {where}.",
            "Go back to the first page.",
            status=status,
        )
    if status == HTTPStatus.BAD_REQUEST and reason:
        return RejectedError(where, reason)
    return AnswerError(
        ErrorKind.REFUSED_REQUEST,
        f"{where} rejected the request: HTTP {status}{_because(reason)}.",
        "Check that the URL points to the management API.",
        status=status,
    )


def missing(what: str, vhost: str | None, endpoint: Endpoint) -> NotFoundError:
    """Return the error for an object that is not there; `what` is its kind and repr of its name."""
    inside = f" in vhost {quoted(vhost)}" if vhost is not None else ""
    kind, _, name = what.partition(" ")
    return NotFoundError(
        ErrorKind.NOT_FOUND,
        f"There is no {kind} {quoted(name.strip(chr(39)))}{inside} on {endpoint.address}.",
        "It may have been deleted.",
        status=404,
    )


def unnameable(name: str, endpoint: Endpoint) -> AnswerError:
    """Return the error for what the API has no address for."""
    return AnswerError(
        ErrorKind.REFUSED_REQUEST,
        f"The management API at {endpoint.address} treats the name {quoted(name)} as a path, so Warren can't "
        "request it.",
        "Lists and metrics still include this object. Use rabbitmqctl to inspect or change it.",
    )


def slashes_changed(endpoint: Endpoint, *, refused: bool = False) -> AnswerError:
    """Return the error for a proxy that decodes %2F in addresses, or that refuses it."""
    does = "rejects URLs that contain %2F" if refused else "decodes %2F in URLs"
    return AnswerError(
        ErrorKind.SLASHES_CHANGED,
        f"A proxy between Warren and {endpoint.address} {does}. Warren can't request vhosts and queues with a "
        "slash in their name, such as the vhost “/”.",
        "Configure the proxy to forward URLs unchanged. nginx: use proxy_pass without a path after the port. "
        "Apache: set AllowEncodedSlashes NoDecode and add nocanon to ProxyPass.",
    )


@contextmanager
def decoding(answer: Answer, endpoint: Endpoint) -> Iterator[None]:
    """Decode an answer in the body. Raises AnswerError where it is not the JSON that was expected."""
    try:
        yield
    except (MalformedError, msgspec.DecodeError) as error:
        raise malformed(answer, error, endpoint) from error


def malformed(answer: Answer, error: Exception, endpoint: Endpoint) -> AnswerError:
    """Return the error for a body that is not the JSON that was expected."""
    where = address_of(answer.url)
    if isinstance(error, MalformedError) and error.truncated and answer.body.strip():
        return AnswerError(
            ErrorKind.TRUNCATED,
            f"The response from {where} was cut off after {answer.bytes:,} bytes.",
            "Check whether a proxy is truncating responses or the node is restarting.",
            status=answer.status,
        )
    if isinstance(error, MalformedError) and error.invalid and answer.body.lstrip()[:1] in {b"{", b"["}:
        return AnswerError(
            ErrorKind.TRUNCATED,
            f"{where} returned invalid JSON: {clipped(str(error))}.",
            "Check whether a proxy is modifying responses. If not, report this as a broker bug.",
            status=answer.status,
        )
    return AnswerError(
        ErrorKind.NOT_RABBITMQ,
        f"{where} is not a RabbitMQ management API. It responded {described(answer, endpoint)}.",
        "Enter the URL of the RabbitMQ management UI, without the # and anything after it.",
        status=answer.status,
    )


def reason_of(answer: Answer, endpoint: Endpoint) -> str:
    """Return the broker's own words for a refusal, unwrapped and clipped; empty where there are none."""
    try:
        body = decode_one(answer.body, Refusal)
    except MalformedError:
        return ""
    reason = unwrapped(endpoint.hiding(str(body.reason or "")))
    error = unwrapped(endpoint.hiding(body.error or ""), 60)
    if error == "page_out_of_range":
        return f"{error}: {reason}"
    return reason or error


def _unauthorised(where: str, who: str, reason: str, endpoint: Endpoint) -> AnswerError:
    lowered = reason.lower()
    if "not management user" in lowered or "not_management" in lowered:
        return ForbiddenError(
            f"{who} signed in to {where}, but has no tag that allows access to the management API.",
            f"Give the user the monitoring tag: rabbitmqctl set_user_tags {endpoint.username or 'USER'} monitoring",
            missing_tag="monitoring",
            status=401,
        )
    tag = _TAGS.get(_NOT_TAGGED.sub(r"\1", lowered))
    if tag is not None:
        return ForbiddenError(
            f"{who} signed in to {where}, but this request requires the {tag} tag.",
            f"Give the user the {tag} tag: rabbitmqctl set_user_tags {endpoint.username or 'USER'} {tag}",
            missing_tag=tag,
            status=401,
        )
    if "not authorised to access" in lowered or lowered.startswith("access refused"):
        return ForbiddenError(
            f"{who} signed in to {where}, but lacks a permission for this request.",
            GRANT_LEVEL,
            missing_tag="",
            status=401,
        )
    if "loopback" in lowered or "can only log in via localhost" in lowered:
        return UnauthorisedError(
            ErrorKind.UNAUTHORISED,
            f"{where} allows {who} to sign in from localhost only.",
            "Create a user for Warren: rabbitmqctl add_user warren && rabbitmqctl set_user_tags warren monitoring",
            status=401,
        )
    return UnauthorisedError(
        ErrorKind.UNAUTHORISED,
        f"{where} does not accept the credentials of {who}{_because(reason, 'Login failed', 'Not_Authorized')}.",
        "Check the username and password (or token), and that the user exists: rabbitmqctl list_users",
        status=401,
    )


def _because(reason: str, *boring: str) -> str:
    return f": {reason}" if reason and reason not in boring else ""


def described(answer: Answer, endpoint: Endpoint) -> str:
    """Return what an answer is that is not the wanted one: "with an HTML page titled …"."""
    title = _TITLE.search(answer.body[:4096])
    if title is not None or answer.body.lstrip()[:1] == b"<" or "html" in answer.content_type:
        named = (
            f" titled {quoted(endpoint.hiding(title[1].decode('utf-8', 'replace')), 60)}" if title is not None else ""
        )
        return f"with an HTML page{named}"
    if not answer.body.strip():
        return "with an empty body"
    return f"with unexpected content ({clipped(endpoint.hiding(answer.content_type) or 'no content type', 60)})"
