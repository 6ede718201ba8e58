"""Converts error responses and unexpected responses from the management API to typed exceptions."""

import re
from collections.abc import Iterator
from contextlib import contextmanager
from http import HTTPStatus

import msgspec

from brokers.rabbitmq.endpoint import Endpoint, format_host_port
from brokers.rabbitmq.errors import (
    GRANT_LEVEL,
    ErrorKind,
    ForbiddenError,
    NotFoundError,
    RejectedError,
    ResponseError,
    ServerSideError,
    UnauthorizedError,
    clean_broker_error_text,
    quote_name,
    truncate_as_single_line,
)
from brokers.rabbitmq.hosting import describe_how_to_add_tag, detect_hosting_provider
from brokers.rabbitmq.http.access_refusals import build_access_error, build_permission_hint
from brokers.rabbitmq.http.client import BrokerResponse, get_token_cache
from brokers.rabbitmq.http.sign_in_errors import build_token_rejected_error
from brokers.rabbitmq.management.decoding import MalformedError, decode_object
from brokers.rabbitmq.management.structs import ErrorBody

_TITLE = re.compile(rb"<title[^>]*>([^<]{1,3000})", re.IGNORECASE)


# RabbitMQ 3.10 to 4.3 return 401 with a reason like "Not monitor user" if an authenticated user lacks a tag.
_NOT_TAGGED = re.compile(r"^not (\w+) user$")
_TAGS = {"monitor": "monitoring", "administrator": "administrator", "policymaker": "policymaker"}


def build_status_error(
    answer: BrokerResponse, endpoint: Endpoint, *, missing_tag: str = "management", root: bool = False
) -> ResponseError:
    """Return the exception to raise for a management API response with an error status.

    Pass `root=True` for paths that every management API serves, such as `/api/overview`. A 404 is then reported as a
    disabled management plugin rather than a missing object.
    """
    where = endpoint.address
    reason = extract_error_reason(answer, endpoint)
    who = endpoint.username or ("The token's user" if endpoint.uses_token else "nobody")
    status = answer.status
    if status == HTTPStatus.UNAUTHORIZED:
        return build_access_error(answer.url, reason, endpoint) or _build_unauthorized_error(
            where, who, reason, endpoint
        )
    if status == HTTPStatus.FORBIDDEN:
        return ForbiddenError(
            f"{where} denied this request for {endpoint.username or 'this user'}{_format_reason_suffix(reason)}.",
            describe_how_to_add_tag(endpoint, missing_tag),
            missing_tag=missing_tag,
            status=status,
        )
    if status == HTTPStatus.NOT_FOUND and root:
        remedy = (
            "Enable the plugin: rabbitmq-plugins enable rabbitmq_management. If you use a proxy, add its path "
            "prefix to the URL."
        )
        if provider := detect_hosting_provider(endpoint.host):
            remedy = f"Enter the management URL that the {provider} console shows."
        return ResponseError(
            ErrorKind.PLUGIN_OFF,
            f"{where} is reachable, but there is no management API at {endpoint.management_url}/api/ (404).",
            remedy,
            status=status,
        )
    if status == HTTPStatus.NOT_FOUND:
        return NotFoundError(
            ErrorKind.NOT_FOUND,
            f"Not found on {where}{_format_reason_suffix(reason)} (404).",
            "The object may have been deleted, or this RabbitMQ version may not support it."
            + build_permission_hint(answer.url, endpoint),
            status=status,
        )
    if status >= 500:
        return ServerSideError(
            ErrorKind.SERVER_ERROR,
            f"{where} returned HTTP {status}{_format_reason_suffix(reason)}.",
            "Check the broker's log. HTTP 502, 503 and 504 usually come from a proxy that can't reach the broker.",
            status=status,
        )
    if "page_out_of_range" in reason or "page out of range" in reason.lower():
        return ResponseError(
            ErrorKind.PAGE_OUT_OF_RANGE,
            f"The requested page does not exist on {where}.",
            "Go back to the first page.",
            status=status,
        )
    if status == HTTPStatus.BAD_REQUEST and reason:
        return RejectedError(where, reason)
    return ResponseError(
        ErrorKind.REFUSED_REQUEST,
        f"{where} rejected the request: HTTP {status}{_format_reason_suffix(reason)}.",
        "Check that the URL points to the management API.",
        status=status,
    )


def build_missing_object_error(what: str, vhost: str | None, endpoint: Endpoint) -> NotFoundError:
    """Return the error for an object that doesn't exist. `what` is its kind and name, such as `queue 'orders'`."""
    inside = f" in vhost {quote_name(vhost)}" if vhost is not None else ""
    kind, _, name = what.partition(" ")
    return NotFoundError(
        ErrorKind.NOT_FOUND,
        f"There is no {kind} {quote_name(name.strip(chr(39)))}{inside} on {endpoint.address}.",
        "It may have been deleted.",
        status=404,
    )


def build_name_unusable_in_url_error(name: str, endpoint: Endpoint) -> ResponseError:
    """Return the error for an object named "." or "..", which can't be used in a management API URL."""
    return ResponseError(
        ErrorKind.REFUSED_REQUEST,
        f"The management API at {endpoint.address} treats the name {quote_name(name)} as a path, so Warren can't "
        "request it.",
        "Lists and metrics still include this object. To change it, use an AMQP client or rabbitmqctl.",
    )


def build_encoded_slash_error(endpoint: Endpoint, *, refused: bool = False) -> ResponseError:
    does = "rejects URLs that contain %2F" if refused else "decodes %2F in URLs"
    return ResponseError(
        ErrorKind.SLASHES_CHANGED,
        f"A proxy between Warren and {endpoint.address} {does}. Warren can't request vhosts and queues with a "
        "slash in their name, such as the vhost “/”.",
        "Configure the proxy to forward URLs unchanged. nginx: use proxy_pass without a path after the port. "
        "Apache: set AllowEncodedSlashes NoDecode and add nocanon to ProxyPass.",
    )


@contextmanager
def translate_decode_errors(answer: BrokerResponse, endpoint: Endpoint) -> Iterator[None]:
    """Convert JSON decoding errors raised in the block to ResponseError."""
    try:
        yield
    except (MalformedError, msgspec.DecodeError) as error:
        raise build_malformed_response_error(answer, error, endpoint) from error


def build_malformed_response_error(answer: BrokerResponse, error: Exception, endpoint: Endpoint) -> ResponseError:
    where = format_host_port(answer.url)
    if isinstance(error, MalformedError) and error.truncated and answer.body.strip():
        return ResponseError(
            ErrorKind.TRUNCATED,
            f"The response from {where} was cut off after {answer.body_size:,} bytes.",
            "Check whether a proxy is truncating responses or the node is restarting.",
            status=answer.status,
        )
    if isinstance(error, MalformedError) and error.invalid and answer.body.lstrip()[:1] in {b"{", b"["}:
        return ResponseError(
            ErrorKind.TRUNCATED,
            f"{where} returned invalid JSON.",
            "Check whether a proxy is modifying responses. If not, report this as a broker bug.",
            status=answer.status,
        )
    return ResponseError(
        ErrorKind.NOT_RABBITMQ,
        f"{where} is not a RabbitMQ management API. It responded {describe_unexpected_response(answer, endpoint)}.",
        "Enter the URL of the RabbitMQ management UI, without the # and anything after it.",
        status=answer.status,
    )


def extract_error_reason(answer: BrokerResponse, endpoint: Endpoint) -> str:
    """Return the broker's error message, truncated and without secrets, or "" if the response has none."""
    try:
        body = decode_object(answer.body, ErrorBody)
    except MalformedError:
        return ""
    reason = clean_broker_error_text(endpoint.redact_secrets(str(body.reason or "")))
    error = clean_broker_error_text(endpoint.redact_secrets(body.error or ""), 60)
    if error == "page_out_of_range":
        return f"{error}: {reason}"
    return reason or error


def _build_unauthorized_error(where: str, who: str, reason: str, endpoint: Endpoint) -> ResponseError:
    lowered = reason.lower()
    if "not management user" in lowered or "not_management" in lowered:
        return ForbiddenError(
            f"{who} signed in to {where}, but has no tag that allows access to the management API.",
            describe_how_to_add_tag(endpoint, "monitoring"),
            missing_tag="monitoring",
            status=401,
        )
    tag = _TAGS.get(_NOT_TAGGED.sub(r"\1", lowered))
    if tag is not None:
        return ForbiddenError(
            f"{who} signed in to {where}, but this request requires the {tag} tag.",
            describe_how_to_add_tag(endpoint, tag),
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
        return UnauthorizedError(
            ErrorKind.UNAUTHORISED,
            f"{where} allows {who} to sign in from localhost only.",
            "Create a monitoring user for Warren in the management UI, or run: "
            "rabbitmqctl add_user warren && rabbitmqctl set_user_tags warren monitoring",
            status=401,
        )
    if endpoint.uses_token:
        client = endpoint.oauth_client
        return build_token_rejected_error(where, get_token_cache(client).latest if client else endpoint.token)
    return UnauthorizedError(
        ErrorKind.UNAUTHORISED,
        f"{where} does not accept the credentials of "
        f"{who}{_format_reason_suffix(reason, 'Login failed', 'Not_Authorized')}.",
        "Check the username and password, and that the user exists on this broker.",
        status=401,
    )


def _format_reason_suffix(reason: str, *boring: str) -> str:
    return f": {reason}" if reason and reason not in boring else ""


def describe_unexpected_response(answer: BrokerResponse, endpoint: Endpoint) -> str:
    """Complete an error message that begins with "It responded", for example with "with an empty body"."""
    title = _TITLE.search(answer.body[:4096])
    if title is not None:
        text = endpoint.redact_secrets(title[1].decode("utf-8", "replace"))
        return f"with an HTML page titled {quote_name(text, 60)}"
    if answer.body.lstrip()[:1] == b"<" or "html" in answer.content_type:
        return "with an HTML page"
    if not answer.body.strip():
        return "with an empty body"
    return (
        "with unexpected content "
        f"({truncate_as_single_line(endpoint.redact_secrets(answer.content_type) or 'no content type', 60)})"
    )
