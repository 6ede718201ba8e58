"""Recovers a request's undecoded path.

Vhost and queue names can contain slashes, dots and percent signs, which Django's decoded `path_info` makes ambiguous.
The API therefore routes on the raw path and decodes each segment separately.
"""

import re
from urllib.parse import quote, unquote_to_bytes

from django.http import Http404, HttpRequest

from brokers.metrics.series.metrics import Kind
from brokers.registry.models import Broker, BrokerObject
from dashboard.core.config.base_path import API_ROOT
from dashboard.core.ids import LARGEST_ID, parse_id

# Characters that are valid in a path. Any others that a client sends raw are percent-encoded.
_AS_SENT = "%!$&'()*+,;=:@/-._~"
_QUEUE = re.compile(rf"{re.escape(API_ROOT)}/brokers/([^/]+)/queues/(.+)", re.DOTALL)
# What can follow a queue's name: see dashboard.messages.api.messages.
_OF_A_QUEUE = re.compile(
    r"(.+?/.+?)(/dead-letter-override|/limit-policy|/messages(?:/take|/plan)?|/protocol|/publish|"
    r"/scan(?:/messages|/values|/export|/plan|/cancel)?"
    r"|/failure-groups/\w+(?:/notes|/resolution)?)",
    re.DOTALL,
)


def is_api_path(path: str) -> bool:
    return path == API_ROOT or path.startswith(f"{API_ROOT}/")


def get_raw_api_path(request: HttpRequest) -> str | None:
    """Return the request's undecoded path, or None if it is unavailable or not an API path."""
    path = get_raw_path(request)
    # With an absolute URL in the request line, or a proxy that rewrote the path, only the decoded path is usable.
    return path if path is not None and is_api_path(path) else None


def get_raw_path(request: HttpRequest) -> str | None:
    """Return the request's undecoded path without the script prefix, or None if it is unavailable.

    ASGI servers provide it as `raw_path`, and WSGI servers as RAW_URI or REQUEST_URI. Some servers and Django's test
    client provide neither.
    """
    scope = getattr(request, "scope", None) or {}
    raw: bytes | str | None = scope.get("raw_path") or request.META.get("RAW_URI") or request.META.get("REQUEST_URI")
    if not raw:
        return None
    text = raw.encode("latin-1", errors="replace") if isinstance(raw, str) else raw
    path = quote(text.partition(b"?")[0], safe=_AS_SENT)
    prefix = quote(str(request.META.get("SCRIPT_NAME") or ""), safe="/")
    return path.removeprefix(prefix) if prefix else path


def restore_percent_encoding(path: str) -> str:
    """Rebuild a percent-encoded URL path from a decoded one, for servers that provide no raw path.

    A decoded path is ambiguous, because vhost and queue names can contain slashes. To find where the vhost name ends,
    this function looks for a matching queue in the database. If several queues match, it picks the one with the
    shortest vhost name.

    Queue names that end like an API route, such as `orders/messages`, are not supported.
    """
    match = _QUEUE.fullmatch(path)
    if match is None:
        return quote(path, safe="/")
    broker, rest, behind = quote(match[1], safe=""), match[2], ""
    if longer := _OF_A_QUEUE.fullmatch(rest):
        rest, behind = longer[1], longer[2]
    splits = [(rest[:at], rest[at + 1 :]) for at, message in enumerate(rest) if message == "/"]
    splits = [(vhost, name) for vhost, name in splits if vhost and name]
    if len(splits) > 1:
        rows = BrokerObject.objects.filter(
            broker_id=resolve_broker_id(broker), kind=Kind.QUEUE.value, vhost__in=[vhost for vhost, _ in splits]
        ).filter(name__in=[name for _, name in splits])
        existing = set(rows.values_list("vhost", "name"))
        splits = [split for split in splits if split in existing] or splits
    if not splits:
        return quote(path, safe="/")
    vhost, name = splits[0]
    return f"{API_ROOT}/brokers/{broker}/queues/{quote(vhost, safe='')}/{quote(name, safe='')}{behind}"


def resolve_broker_id(segment: str) -> int:
    """Return the broker ID for a URL segment that contains either an ID or a broker name.

    For an unknown name, return an unused ID instead of raising an error. The view then responds the same way for a
    missing broker as for one that the user may not see.
    """
    if segment.isascii() and segment.isdigit():
        return parse_id(segment) or LARGEST_ID
    try:
        name = decode_path_segment(segment)
    except Http404:
        return LARGEST_ID
    return Broker.objects.filter(name=name).values_list("pk", flat=True).first() or LARGEST_ID


def decode_path_segment(segment: str) -> str:
    """Percent-decode a path segment. Raises Http404 if it is not valid UTF-8 or contains NUL."""
    try:
        name = unquote_to_bytes(segment).decode()
    except UnicodeDecodeError as error:
        raise Http404("A name in this URL is not valid UTF-8.") from error
    if "\x00" in name:
        raise Http404("A name in this URL contains a NUL character. Replace the character with U+FFFD.")
    return name
