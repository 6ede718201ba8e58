"""Sends GET requests to the management API, decodes the responses, and diagnoses errors."""

from collections.abc import Callable, Iterable
from typing import Self

from brokers.core import clock
from brokers.rabbitmq.endpoint import Endpoint
from brokers.rabbitmq.errors import NoVhostPermissionsError, ResponseError
from brokers.rabbitmq.hosting import describe_how_to_grant_vhost_access
from brokers.rabbitmq.http import response_errors
from brokers.rabbitmq.http.client import BrokerResponse, Client, RequestStats
from brokers.rabbitmq.http.session import Limits
from brokers.rabbitmq.management.decoding import MalformedError, decode_list, decode_object
from brokers.rabbitmq.management.structs import (
    ApiStruct,
    Vhost,
    Whoami,
)
from brokers.rabbitmq.management.unique_objects import deduplicate_objects
from brokers.rabbitmq.management.urls import build_api_url, validate_path_segments

# Statuses of transient failures, and the delay before a retry.
_MOMENTARY = frozenset({500, 502, 503})
_PAUSE_S = 0.3


class BaseManagement:
    """The request handling of `Management`. It also lists vhosts, because diagnosing an error requires them."""

    def __init__(
        self,
        endpoint: Endpoint,
        limits: Limits | None = None,
        *,
        client: Client | None = None,
        measured: Callable[[RequestStats], None] | None = None,
    ) -> None:
        self.endpoint = endpoint
        self.client = client or Client(endpoint, limits)
        self._measured = measured

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exc: object) -> None:
        self.close()

    def close(self) -> None:
        self.client.close()

    def list_vhosts(self) -> list[Vhost]:
        """Return the vhosts. A user without the monitoring tag only sees vhosts in which they have permissions."""
        # A vhost that is being deleted is listed without its name.
        return deduplicate_objects([vhost for vhost in self._fetch_list(["vhosts"], Vhost) if vhost.name])

    def list_traced_vhosts(self) -> set[str]:
        """Return the vhosts that have tracing enabled on the node that answers. Each node has its own setting."""
        vhosts = self._fetch_list(["vhosts"], Vhost, {"disable_stats": "true", "columns": "name,tracing"})
        return {vhost.name for vhost in vhosts if vhost.tracing}

    def raise_if_proxy_mishandles_slashes(self, answer: BrokerResponse) -> None:
        """Raise ResponseError if a request failed because a proxy decodes or rejects %2F in URLs.

        To detect decoding, this sends a request for `/api%2Fwhoami`, a path that only works if a proxy turns the %2F
        into a slash.
        """
        if answer.status not in {400, 403, 404}:
            return
        if self.client.get(f"{self.endpoint.management_url}/api%2Fwhoami").status == 200:
            raise response_errors.build_encoded_slash_error(self.endpoint)
        if answer.status == 404 and answer.body.lstrip()[:1] == b"<":
            raise response_errors.build_encoded_slash_error(self.endpoint, refused=True)

    def get(
        self,
        segments: Iterable[str],
        query: dict[str, str] | None = None,
        limits: Limits | None = None,
        *,
        packed: bool = True,
    ) -> BrokerResponse:
        """Send a GET request for a path under `/api/`, and return the response even if it has an error status.

        The request is retried once after HTTP 500, 502 or 503, which can occur briefly while a node restarts or a vhost
        is deleted. Health checks are the exception, because they use 503 to report a failed check.

        Pass `packed=False` to disable gzip. Raises ResponseError if a path segment is "." or "..".
        """
        segments = list(segments)
        validate_path_segments(segments, self.endpoint)
        url = build_api_url(self.endpoint, segments, query)
        answer = self._fetch_and_record_request_stats(url, limits, packed=packed)
        if answer.status in _MOMENTARY and segments[0] != "health":
            clock.sleep(_PAUSE_S)
            answer = self._fetch_and_record_request_stats(url, limits, packed=packed)
        return answer

    def _fetch_and_record_request_stats(self, url: str, limits: Limits | None, *, packed: bool) -> BrokerResponse:
        answer = self.client.get(url, limits=limits, packed=packed)
        if self._measured is not None:
            path = url.removeprefix(self.endpoint.management_url)
            self._measured(RequestStats(path, answer.seconds, answer.body_size, answer.wire_bytes))
        return answer

    def _fetch_or_raise(
        self,
        segments: list[str],
        query: dict[str, str] | None = None,
        *,
        vhost: str | None = None,
        tag: str = "management",
        root: bool = False,
        what: str = "",
    ) -> BrokerResponse:
        answer = self.get(segments, query)
        if answer.status == 200:
            return answer
        if "/" in "".join(segments):
            self.raise_if_proxy_mishandles_slashes(answer)
        if answer.status in {401, 404} and vhost is not None and not root:
            raise self._diagnose_vhost_error(answer, vhost, what)
        raise response_errors.build_status_error(answer, self.endpoint, missing_tag=tag, root=root)

    def _diagnose_vhost_error(self, answer: BrokerResponse, vhost: str, what: str) -> ResponseError:
        """Explain a 401 or 404: invalid credentials, a missing object or vhost, or no permissions in the vhost."""
        whoami = self.get(["whoami"])
        if whoami.status != 200:
            return response_errors.build_status_error(whoami, self.endpoint, missing_tag="management", root=True)
        if what:
            inside = self.get(["policies", vhost])
            if inside.status == 200:
                return response_errors.build_missing_object_error(what, vhost, self.endpoint)
        vhosts = {entry.name for entry in self.list_vhosts()}
        if vhost not in vhosts:
            return response_errors.build_missing_object_error(f"vhost {vhost!r}", None, self.endpoint)
        try:
            user = decode_object(whoami.body, Whoami).name
        except MalformedError as error:
            return response_errors.build_malformed_response_error(whoami, error, self.endpoint)
        remedy = describe_how_to_grant_vhost_access(self.endpoint, user, vhost)
        return NoVhostPermissionsError(vhost, user, self.endpoint.address, status=answer.status, remedy=remedy)

    def _fetch_object[S: ApiStruct](
        self,
        segments: list[str],
        shape: type[S],
        query: dict[str, str] | None = None,
        *,
        vhost: str | None = None,
        root: bool = False,
        what: str = "",
    ) -> S:
        answer = self._fetch_or_raise(segments, query, vhost=vhost, root=root, what=what)
        with response_errors.translate_decode_errors(answer, self.endpoint):
            return decode_object(answer.body, shape)

    def _fetch_list[S: ApiStruct](
        self,
        segments: list[str],
        shape: type[S],
        query: dict[str, str] | None = None,
        *,
        vhost: str | None = None,
        tag: str = "management",
    ) -> list[S]:
        answer = self._fetch_or_raise(segments, query, vhost=vhost, tag=tag)
        with response_errors.translate_decode_errors(answer, self.endpoint):
            return decode_list(answer.body, shape)
