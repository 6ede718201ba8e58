"""The connection test, which checks everything from DNS to the management user's permissions.

Each check reports a status and a suggested fix. After a failure, the remaining checks are skipped. The test changes
nothing on the broker and has an overall timeout.
"""

import socket
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import replace

from urllib3.exceptions import ConnectTimeoutError

from brokers.core import clock
from brokers.rabbitmq.capabilities import Capabilities, detect_capabilities, reject_responses_from_other_brokers
from brokers.rabbitmq.connect import verdicts
from brokers.rabbitmq.connect.advice import add_permission_advice, is_shared_hosting_user
from brokers.rabbitmq.connect.amqp_steps import run_amqp_checks
from brokers.rabbitmq.connect.features import GrantedPermissions, check_available_features
from brokers.rabbitmq.connect.handshake import perform_tls_handshake
from brokers.rabbitmq.connect.listener_detection import diagnose_wrong_port_or_scheme
from brokers.rabbitmq.connect.prometheus_steps import check_prometheus_endpoints, report_missing_prometheus_listener
from brokers.rabbitmq.connect.token_steps import check_oauth_token
from brokers.rabbitmq.connect.verdicts import CheckStatus, ConnectionCheck
from brokers.rabbitmq.endpoint import Endpoint
from brokers.rabbitmq.errors import BrokerError, ErrorKind, ForbiddenError, ResponseError, UnreachableError
from brokers.rabbitmq.http.client import Client
from brokers.rabbitmq.http.deadline_sockets import CALL, Address, connect_socket, resolve_host
from brokers.rabbitmq.http.network_errors import translate_network_error
from brokers.rabbitmq.http.session import Limits
from brokers.rabbitmq.management.client import Management
from brokers.rabbitmq.management.structs import Node, Overview, Whoami
from brokers.rabbitmq.management.urls import UNNAMEABLE
from brokers.rabbitmq.prometheus.client import identify_nodes
from brokers.rabbitmq.prometheus.hosted_metrics import (
    INTERVAL_ADVICE,
    create_prometheus_client,
    get_shortest_scrape_interval_s,
)
from brokers.rabbitmq.prometheus.verification import PrometheusVerifier

TOTAL_S = 18.0
# The timeouts for one step and for one API call.
_STEP_S = 3.0
_CALL_S = 5.0
# The timeout for each attempt to identify a listener that is not the management API.
_PROBE_S = 1.0
# A broker may have too many vhosts to test in a reasonable time.
_MOST_VHOSTS = 200


def run_connection_test(endpoint: Endpoint, *, total_s: float = TOTAL_S) -> Iterator[ConnectionCheck]:
    """Run the connection test and yield the result of each check. The test takes at most about `total_s` seconds."""
    with closing(_ConnectionTest(endpoint, total_s)) as run:
        yield from run.run_checks()


class _ConnectionTest:
    """The results so far and the deadline of one connection test."""

    def __init__(self, endpoint: Endpoint, total_s: float) -> None:
        self.endpoint = endpoint
        self.total_s = total_s
        self.ends_at = clock.monotonic() + total_s
        self.addresses: list[Address] = []
        self.user = Whoami()
        self.vhosts: list[str] = []
        self.is_tenant = False
        self.overview = Overview()
        self.capabilities = Capabilities("", "", ())
        self.nodes: list[Node] = []
        self.clients: list[Client] = []

    def close(self) -> None:
        for client in self.clients:
            client.close()

    def run_checks(self) -> Iterator[ConnectionCheck]:
        stages: list[tuple[str, Callable[[], Iterator[ConnectionCheck]]]] = [
            ("DNS", self.check_dns),
            ("TCP", self.check_tcp),
            ("TLS", self.check_tls),
            *([("Token", self.check_token)] if self.endpoint.uses_token else []),
            ("Sign-in", self.check_sign_in),
            ("Permissions", self.check_permissions),
            ("Plugins", self.check_plugins),
            ("Prometheus", self.check_prometheus),
            ("AMQP", self.check_amqp),
        ]
        for index, (name, stage) in enumerate(stages):
            began = clock.monotonic()
            try:
                for step in stage():
                    yield replace(add_permission_advice(step, self.endpoint), seconds=clock.monotonic() - began)
            except BrokerError as failure:
                error = self.diagnose_wrong_port(failure)
                took = clock.monotonic() - began
                yield ConnectionCheck(
                    name, CheckStatus.CRITICAL, error.detail, error.remedy, seconds=took, kind=error.kind
                )
                for later, _ in stages[index + 1 :]:
                    yield ConnectionCheck(later, CheckStatus.IDLE, "Skipped.")
                return

    def diagnose_wrong_port(self, error: BrokerError) -> BrokerError:
        """Return a more specific error if the port doesn't serve the management API, or else `error` itself."""
        left = min(_PROBE_S, (self.ends_at - clock.monotonic()) / 4)
        if self.addresses and left > 0:
            return diagnose_wrong_port_or_scheme(error, self.endpoint, left, self.addresses)
        return error

    def check_dns(self) -> Iterator[ConnectionCheck]:
        host, left = self.endpoint.host, self.get_remaining_seconds(_STEP_S)
        try:
            self.addresses = resolve_host(host, self.endpoint.port, left)
        except socket.gaierror as error:
            raise translate_network_error(error, self.endpoint.management_url, left) from error
        yield verdicts.report_dns_lookup(host, self.list_ip_addresses())

    def check_tcp(self) -> Iterator[ConnectionCheck]:
        left = self.get_remaining_seconds(_STEP_S)
        CALL.begin(left, left)
        try:
            with connect_socket(self.addresses, left) as connected:
                at = connected.getpeername()[0]
        except TimeoutError as error:
            raise translate_network_error(
                ConnectTimeoutError("no answer"), self.endpoint.management_url, left
            ) from error
        except OSError as error:
            raise translate_network_error(error, self.endpoint.management_url, left) from error
        where = "" if at == self.endpoint.host else f" at {at}"
        yield ConnectionCheck("TCP", CheckStatus.OK, f"{self.endpoint.address} accepts connections{where}.")

    def check_tls(self) -> Iterator[ConnectionCheck]:
        if self.endpoint.scheme != "https":
            yield verdicts.report_unencrypted_connection(self.list_ip_addresses())
            return
        handshake = perform_tls_handshake(self.endpoint, self.addresses, self.get_remaining_seconds(_STEP_S))
        if self.endpoint.verify:
            yield verdicts.report_valid_certificate(handshake, clock.now())
            return
        refusal = None
        try:
            perform_tls_handshake(
                replace(self.endpoint, verify=True), self.addresses, self.get_remaining_seconds(_STEP_S)
            )
        except BrokerError as error:
            refusal = error
        yield verdicts.report_tls_verification_disabled(handshake, refusal)

    def check_token(self) -> Iterator[ConnectionCheck]:
        yield check_oauth_token(self.endpoint)

    def check_sign_in(self) -> Iterator[ConnectionCheck]:
        self.user = self.call_api(Management.whoami)
        by = " with a token" if self.endpoint.uses_token else ""
        yield ConnectionCheck("Sign-in", CheckStatus.OK, f"{verdicts.format_user_name(self.user)} signed in{by}.")

    def check_permissions(self) -> Iterator[ConnectionCheck]:
        self.vhosts = vhosts = [vhost.name for vhost in self.call_api(Management.list_vhosts)]
        self.is_tenant = is_shared_hosting_user(self.endpoint, self.user, vhosts)
        if "administrator" in self.user.tag_set:
            detail = (
                f"{verdicts.format_user_name(self.user)} is an administrator. "
                "The monitoring tag would be enough for this user."
            )
            yield ConnectionCheck("Permissions", CheckStatus.OK, detail)
            return
        if "monitoring" not in self.user.tag_set:
            yield verdicts.report_missing_monitoring_tag(self.user, vhosts, is_tenant=self.is_tenant)
            return
        # Reserve the remaining time for the later steps.
        enough_at = self.ends_at - 2 * _CALL_S
        management = self.build_management_client()

        def can_access_vhost(vhost: str) -> bool | None:
            # Sign-in has succeeded, so any status other than 200 means that the user has no permissions in the vhost. A
            # vhost named "." or ".." has no API URL.
            if vhost in UNNAMEABLE or clock.monotonic() >= enough_at:
                return None
            answer = management.get(["policies", vhost])
            if answer.status != 200 and "/" in vhost:
                management.raise_if_proxy_mishandles_slashes(answer)
            return answer.status == 200

        try:
            with ThreadPoolExecutor(4, thread_name_prefix="rights") as pool:
                answers = zip(vhosts[:_MOST_VHOSTS], pool.map(can_access_vhost, vhosts[:_MOST_VHOSTS]), strict=True)
                looked = {vhost: answer for vhost, answer in answers if answer is not None}
        except ResponseError as error:
            if error.kind is not ErrorKind.SLASHES_CHANGED:
                raise
            yield ConnectionCheck("Permissions", CheckStatus.WARNING, error.detail, error.remedy)
            return
        yield verdicts.report_vhost_access(self.user, len(vhosts), looked)

    def check_plugins(self) -> Iterator[ConnectionCheck]:
        self.overview = overview = self.call_api(Management.fetch_overview)
        self.nodes = self.call_api_with_fallback(Management.list_nodes, [])
        self.capabilities = detect_capabilities(overview, self.endpoint, self.nodes)
        yield verdicts.report_version_and_plugins(self.capabilities, overview.management_version or "", self.nodes)

    def check_prometheus(self) -> Iterator[ConnectionCheck]:
        addresses = [url for urls in self.capabilities.addresses.values() for url in urls]
        if not addresses:
            yield report_missing_prometheus_listener(self.user, self.overview, is_tenant=self.is_tenant)
            return
        left = self.get_remaining_seconds(_CALL_S)
        home = self.capabilities.identity
        with create_prometheus_client(self.endpoint) as client:
            answers = identify_nodes(client, addresses, Limits(connect=left, read=left, total=left))
            answers = reject_responses_from_other_brokers(answers, home, self.capabilities.members)
            verifier = PrometheusVerifier(
                self.build_management_client(), client, home.node, self.get_remaining_seconds(_CALL_S)
            )
            verified = verifier.verify_endpoints(answers)
        yield from check_prometheus_endpoints(self.capabilities, self.nodes, verified)
        if get_shortest_scrape_interval_s(self.endpoint):
            yield ConnectionCheck("Prometheus interval", CheckStatus.IDLE, INTERVAL_ADVICE)

    def check_amqp(self) -> Iterator[ConnectionCheck]:
        if not self.vhosts:
            return
        endpoint = self.endpoint
        needed = bool(endpoint.acting_username or endpoint.amqp_external)
        # Most users have their queues in the default vhost.
        vhosts = sorted(self.vhosts, key=lambda name: name != "/")
        steps, by_vhost = run_amqp_checks(endpoint, self.overview, vhosts, self.get_remaining_seconds)
        yield from steps if needed else map(verdicts.mark_amqp_check_optional, steps)
        try:
            tags = (
                self.fetch_user_tags(endpoint.with_management_user()) if endpoint.acting_username else self.user.tag_set
            )
        except BrokerError as error:
            if all(step.name != "Management user" or step.verdict is CheckStatus.OK for step in steps):
                yield ConnectionCheck("Management user", CheckStatus.CRITICAL, error.detail, error.remedy)
            return
        granted = GrantedPermissions(endpoint.acting_username, self.user.tag_set, tags, by_vhost, len(vhosts))
        if endpoint.uses_token and not endpoint.acting_username:
            granted = replace(granted, token_user=verdicts.format_user_name(self.user))
        step = check_available_features(
            replace(granted, is_tenant=self.is_tenant, by_certificate=endpoint.amqp_external)
        )
        if not needed and step.verdict is not CheckStatus.OK:
            step = replace(step, verdict=CheckStatus.IDLE)
        yield step

    def fetch_user_tags(self, endpoint: Endpoint) -> frozenset[str]:
        try:
            return self.call_api(Management.whoami, endpoint).tag_set
        except ForbiddenError:
            return frozenset()  # a user without tags can't even call whoami

    def list_ip_addresses(self) -> list[str]:
        return [str(address[0]) for _, address in self.addresses]

    def call_api[T](self, call: Callable[[Management], T], endpoint: Endpoint | None = None) -> T:
        """Make one management API call within the remaining time."""
        return call(self.build_management_client(endpoint))

    def call_api_with_fallback[T](self, call: Callable[[Management], T], otherwise: T) -> T:
        """Make one management API call, returning `otherwise` if it is forbidden or unsupported."""
        try:
            return self.call_api(call)
        except UnreachableError:
            raise
        except BrokerError:
            return otherwise

    def build_management_client(self, endpoint: Endpoint | None = None) -> Management:
        left = self.get_remaining_seconds(_CALL_S)
        client = self.get_http_client(endpoint or self.endpoint)
        client.limits = Limits(connect=min(_STEP_S, left), read=left, total=left)
        return Management(client.endpoint, client=client)

    def get_http_client(self, endpoint: Endpoint) -> Client:
        for client in self.clients:
            if client.endpoint == endpoint:
                return client
        self.clients.append(Client(endpoint))
        return self.clients[-1]

    def get_remaining_seconds(self, max_seconds: float) -> float:
        """Return the seconds until the deadline, at most `max_seconds`. Raises UnreachableError if it has passed."""
        left = self.ends_at - clock.monotonic()
        if left <= 0:
            raise UnreachableError(
                ErrorKind.TOO_SLOW,
                f"{self.endpoint.address} did not complete the test within {self.total_s:g} s.",
                "Check the node's load and memory, and the network connection.",
            )
        return min(max_seconds, left)
