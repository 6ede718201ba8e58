"""Verifies that Prometheus endpoints belong to the same cluster as the management API.

Names prove nothing, because two containers can have the same node and cluster names. Reading the cluster ID from the
management API requires the policymaker tag, and a cloned disk has the same ID.

However, a node counts every management API request as an authentication attempt, and both APIs report that counter
without delay. Warren reads the counter from Prometheus, from the management API, and from Prometheus again. If both
APIs describe the same node, the second value is between the other two.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from enum import Enum, auto
from http import HTTPStatus
from typing import Final

import msgspec

from brokers.core import clock
from brokers.rabbitmq.capabilities import Answers
from brokers.rabbitmq.endpoint import format_host_port
from brokers.rabbitmq.errors import BrokerError, ErrorKind, ResponseError, UnauthorizedError, UnreachableError
from brokers.rabbitmq.http.client import Client
from brokers.rabbitmq.http.response_errors import build_status_error
from brokers.rabbitmq.http.session import Limits
from brokers.rabbitmq.identity import Identity
from brokers.rabbitmq.management.client import Management
from brokers.rabbitmq.prometheus.client import ENTER_OWN_URL, Prometheus

# Behind a load balancer, a request may be counted by another node, so a counter that stands still is read again.
_ROUNDS: Final = 3
_GATEWAY_ERRORS: Final = frozenset({502, 503, 504})
TOTAL_S: Final = 5.0


class Verdict(Enum):
    SAME_CLUSTER = auto()
    OTHER_CLUSTER = auto()
    # The management API shows this user neither the counter nor the cluster ID.
    UNKNOWN = auto()


@dataclass(frozen=True, slots=True)
class VerifiedEndpoints:
    """The responses by Prometheus URL, with an error for each URL that must not be used.

    `cluster_id` is the ID that later responses must have. `proven` is false if only names could be compared.
    """

    answers: Answers
    cluster_id: str
    proven: bool


class _Attempts(msgspec.Struct):
    protocol: str
    auth_attempts: int


class _Parameter(msgspec.Struct):
    value: str


class PrometheusVerifier:
    """One verification, which takes at most `total_s` seconds. `home` is the node that serves the management API."""

    def __init__(self, management: Management, prometheus: Client, home: str, total_s: float = TOTAL_S) -> None:
        self._management, self._prometheus, self._home = management, prometheus, home
        self._ends_at = clock.monotonic() + total_s

    def verify_endpoints(self, answers: Answers, trusted_id: str = "") -> VerifiedEndpoints:
        """Verify each cluster that responded. If a request fails, only the cluster with `trusted_id` stays usable."""
        identities = {url: one for url, one in answers.items() if isinstance(one, Identity) and one.permanent}
        clusters: dict[str, dict[str, str]] = {}
        for url, identity in identities.items():
            clusters.setdefault(identity.permanent, {}).setdefault(identity.node, identity.url or url)
        verdicts: dict[str, Verdict | BrokerError] = {}
        for cluster_id, urls in clusters.items():
            try:
                verdicts[cluster_id] = self.verify_cluster(cluster_id, urls)
            except BrokerError as error:
                verdicts[cluster_id] = Verdict.UNKNOWN if cluster_id == trusted_id else error
        proven = Verdict.SAME_CLUSTER in verdicts.values()
        best = Verdict.SAME_CLUSTER if proven else Verdict.UNKNOWN
        chosen = next((cluster_id for cluster_id, verdict in verdicts.items() if verdict is best), "")
        checked = dict(answers)
        for url, identity in identities.items():
            if identity.permanent != chosen:
                verdict = verdicts[identity.permanent]
                checked[url] = verdict if isinstance(verdict, BrokerError) else self._build_mismatch_error(url)
        refuted = verdicts.get(trusted_id) is Verdict.OTHER_CLUSTER
        return VerifiedEndpoints(checked, chosen or ("" if refuted else trusted_id), proven)

    def verify_cluster(self, cluster_id: str, urls: Mapping[str, str]) -> Verdict:
        """Compare one cluster's endpoints, given by node name, with the management API. Raises BrokerError."""
        for node in sorted(urls, key=lambda name: name != self._home):
            verdict = self._compare_counters(Identity(node, permanent=cluster_id), urls[node])
            if verdict is not Verdict.UNKNOWN:
                return verdict
        return self._compare_ids(cluster_id)

    def _compare_counters(self, identity: Identity, url: str) -> Verdict:
        def scrape() -> int:
            endpoint = Prometheus(self._prometheus, url, node=identity.node, home=identity, limits=self._get_limits())
            return endpoint.fetch_http_auth_attempts()

        before = scrape()
        for _ in range(_ROUNDS):
            rows = self._fetch_if_available(["auth", "attempts", identity.node], list[_Attempts])
            if rows is None:
                return Verdict.UNKNOWN
            reported, after = sum(row.auth_attempts for row in rows if row.protocol == "http"), scrape()
            if after < before or reported == after == 0:  # the counter was reset, or the node serves no API requests
                return Verdict.UNKNOWN
            if not before <= reported <= after:
                # A proxy may filter out the metric.
                filtered = after == 0 and self._compare_ids(identity.permanent) is Verdict.SAME_CLUSTER
                return Verdict.SAME_CLUSTER if filtered else Verdict.OTHER_CLUSTER
            if before < reported:
                break
            before = after
        return Verdict.SAME_CLUSTER

    def _compare_ids(self, cluster_id: str) -> Verdict:
        parameter = self._fetch_if_available(["global-parameters", "internal_cluster_id"], _Parameter)
        if parameter is None:
            return Verdict.UNKNOWN
        return Verdict.SAME_CLUSTER if parameter.value == cluster_id else Verdict.OTHER_CLUSTER

    def _fetch_if_available[T](self, path: list[str], shape: type[T]) -> T | None:
        """Return None if the API doesn't offer the path to this user. Raises BrokerError if the API is down."""
        answer = self._management.get(path, limits=self._get_limits())
        if answer.status != HTTPStatus.OK:
            error = build_status_error(answer, self._management.endpoint)
            if answer.status in _GATEWAY_ERRORS or isinstance(error, UnauthorizedError):
                raise error
            return None
        try:
            return msgspec.json.decode(answer.body, type=shape)
        except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
            return None  # RabbitMQ returns "not_available" for a node that it can't reach

    def _get_limits(self) -> Limits:
        left = self._ends_at - clock.monotonic()
        if left <= 0:
            raise UnreachableError(
                ErrorKind.TOO_SLOW,
                f"Verifying the Prometheus endpoints of {self._management.endpoint.address} timed out.",
                "Check the broker's load and the network connection.",
            )
        return Limits(connect=left, read=left, total=left)

    def _build_mismatch_error(self, url: str) -> ResponseError:
        return ResponseError(
            ErrorKind.WRONG_CLUSTER,
            f"{format_host_port(url)} is the Prometheus endpoint of another broker with the same name. Its "
            f"authentication counter or cluster ID differs from that of {self._management.endpoint.address}.",
            ENTER_OWN_URL,
        )
