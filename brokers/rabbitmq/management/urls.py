"""Builds and validates the URLs of RabbitMQ's management API."""

from collections.abc import Iterable, Mapping
from urllib.parse import quote, urlencode

from brokers.rabbitmq.endpoint import Endpoint
from brokers.rabbitmq.http import response_errors

# Names that can't be used as a path segment.
UNNAMEABLE = frozenset({".", ".."})


def build_api_url(endpoint: Endpoint, segments: Iterable[str], query: Mapping[str, str] | None = None) -> str:
    """Return the URL for a path under `/api/`, with each segment fully percent-encoded."""
    url = f"{endpoint.management_url}/api/{'/'.join(map(quote_path_segment, segments))}"
    return f"{url}?{urlencode(query)}" if query else url


def validate_path_segments(segments: Iterable[str], endpoint: Endpoint) -> None:
    """Raise ResponseError for "." or "..", which RabbitMQ resolves as relative paths even if percent-encoded."""
    for name in segments:
        if name in UNNAMEABLE:
            raise response_errors.build_name_unusable_in_url_error(name, endpoint)


def quote_path_segment(name: str) -> str:
    return quote(name, safe="")
