"""Builds the link from a message's `traceparent` header to the user's tracing tool."""

import re
from typing import Final
from urllib.parse import quote, urlsplit

from brokers.rabbitmq.amqp.fields import Table

MAX_TEMPLATE_LENGTH: Final = 2000
EXAMPLE_TEMPLATE: Final = "https://jaeger.example.com/trace/{trace_id}"

# See https://www.w3.org/TR/trace-context/#traceparent-header.
_TRACEPARENT: Final = re.compile(
    rb"(?!ff)(?P<version>[0-9a-f]{2})"
    rb"-(?!0{32})(?P<trace_id>[0-9a-f]{32})"
    rb"-(?!0{16})(?P<span_id>[0-9a-f]{16})"
    rb"-[0-9a-f]{2}(?P<extension>-[!-~]*)?"
)
# Grafana's URLs contain JSON, so other braces are literal. A URL copied from a browser has them percent-encoded.
_PLACEHOLDER: Final = re.compile(r"(?:\{|%7[Bb])(\w+)(?:\}|%7[Dd])")
_PLACEHOLDER_NAMES: Final = ("trace_id", "span_id")
_HOST: Final = re.compile(r"[\w.:-]+")
_URL_PUNCTUATION: Final = "%/:?#[]@!$&'()*+,;="


class TraceTemplateError(ValueError):
    """The URL template is invalid. The user sees the message."""


def validate_trace_template(template: str) -> None:
    """Raise TraceTemplateError unless the template is an HTTP(S) URL with a fixed host and `{trace_id}`."""
    if not template.lower().startswith(("http://", "https://")):
        raise TraceTemplateError("Enter a URL that starts with http:// or https://.")
    if not template.isprintable():
        raise TraceTemplateError("Remove the line breaks and invisible characters from the URL.")
    _validate_host(template)
    names = _PLACEHOLDER.findall(template)
    for name in names:
        if name not in _PLACEHOLDER_NAMES:
            raise TraceTemplateError(f"Unknown placeholder {{{name}}}. Use {{trace_id}} or {{span_id}}.")
        if f"${{{name}}}" in template or "{{" + name in template:
            raise TraceTemplateError(f"Write the placeholder as {{{name}}}, without $ or double braces.")
    if "trace_id" not in names:
        raise TraceTemplateError("Replace the trace ID in the URL with {trace_id}.")


def _validate_host(template: str) -> None:
    try:
        url = urlsplit(template)
        is_valid = url.port != 0 and _HOST.fullmatch(url.hostname or "")
    except ValueError as error:
        raise TraceTemplateError("Enter a valid host and port.") from error
    if "@" in url.netloc:
        raise TraceTemplateError("Remove the credentials. Every user who can peek at messages sees this URL.")
    # A publisher must not be able to choose the host.
    if _PLACEHOLDER.search(url.netloc):
        raise TraceTemplateError("The host can't contain a placeholder. Move the placeholder to the path or query.")
    if not is_valid:
        raise TraceTemplateError("Enter a valid host and port.")


def build_trace_url(template: str, masked_headers: Table | None) -> str:
    """Fill in a validated template. Return "" if the template is empty or there is no valid `traceparent` header."""
    ids = _parse_traceparent(masked_headers or ())
    if not template or ids is None:
        return ""
    url = _PLACEHOLDER.sub(lambda placeholder: ids.get(placeholder[1], placeholder[0]), template)
    return quote(url, safe=_URL_PUNCTUATION)


def _parse_traceparent(headers: Table) -> dict[str, str] | None:
    """Return the IDs by placeholder name, or None if the header is missing, invalid or has conflicting values."""
    values = {
        field.value.strip(b" \t")
        for name, field in headers
        if name.lower() == b"traceparent" and field.tag in {"S", "x"}
    }
    if len(values) != 1:
        return None
    match = _TRACEPARENT.fullmatch(values.pop())
    # Only later versions may append fields.
    if match is None or (match["version"] == b"00" and match["extension"]):
        return None
    return {name: match[name].decode() for name in _PLACEHOLDER_NAMES}
