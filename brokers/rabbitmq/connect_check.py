"""*Test connection*: from the broker's name to what the acting user may do, each step with a verdict and a remedy.

Nothing on the broker is changed. Where a step fails those behind it, which stand on it, are told as not tried. The
whole is bounded in time, whatever the other side does.
"""

from __future__ import annotations

import socket
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from datetime import UTC, datetime
from typing import TypeVar

from urllib3.exceptions import ConnectTimeoutError

from brokers.rabbitmq import connect_verdicts as verdicts
from brokers.rabbitmq.capabilities import Capabilities, capabilities
from brokers.rabbitmq.connect_amqp_steps import amqp_steps
from brokers.rabbitmq.connect_verdicts import CheckStep, Verdict
from brokers.rabbitmq.deadline_sockets import CALL, Address, connect, resolve
from brokers.rabbitmq.endpoint import Endpoint
from brokers.rabbitmq.errors import AnswerError, BrokerError, ErrorKind, ForbiddenError, UnreachableError
from brokers.rabbitmq.handshake import shake
from brokers.rabbitmq.http import Client, Limits
from brokers.rabbitmq.listener_detection import wrong_listener_error
from brokers.rabbitmq.management import UNNAMEABLE, Management
from brokers.rabbitmq.network_errors import explain
from brokers.rabbitmq.prometheus import locate
from brokers.rabbitmq.structs import Node, Overview, Whoami

T = TypeVar("T")

TOTAL_S = 18.0
# Seconds of it that one step, or one call, may take.
_STEP_S = 3.0
_CALL_S = 5.0
# Seconds for each try to find out what listens where no management API answers.
_PROBE_S = 1.0
# A broker may have more vhosts than a person waits for.
_MOST_VHOSTS = 200

__all__ = ["TOTAL_S", "CheckStep", "Verdict", "check"]


def check(endpoint: Endpoint, *, total_s: float = TOTAL_S) -> Iterator[CheckStep]:
    """Yield each step as soon as it is done; the last one within about `total_s` seconds."""
    run = _Run(endpoint, total_s)
    try:
        yield from run.steps()
    finally:
        run.close()


class _Run:
    """One check: what is known so far, and the time that is left."""

    def __init__(self, endpoint: Endpoint, total_s: float) -> None:
        self.endpoint = endpoint
        self.total_s = total_s
        self.ends_at = time.monotonic() + total_s
        self.addresses: list[Address] = []
        self.user = Whoami()
        self.overview = Overview()
        self.capabilities = Capabilities("", "", ())
        self.nodes: list[Node] = []
        self.clients: list[Client] = []

    def close(self) -> None:
        for client in self.clients:
            client.close()

    def steps(self) -> Iterator[CheckStep]:
        stages: list[tuple[str, Callable[[], Iterator[CheckStep]]]] = [
            ("DNS", self.name),
            ("TCP", self.tcp),
            ("TLS", self.tls),
            ("Sign-in", self.sign_in),
            ("Permissions", self.rights),
            ("Plugins", self.plugins),
            ("Prometheus", self.prometheus),
            ("AMQP", self.acting),
        ]
        for index, (name, stage) in enumerate(stages):
            began = time.monotonic()
            try:
                for step in stage():
                    yield replace(step, seconds=time.monotonic() - began)
            except BrokerError as failure:
                error = self.cause_of(failure)
                took = time.monotonic() - began
                yield CheckStep(name, Verdict.CRITICAL, error.sentence, error.remedy, seconds=took, kind=error.kind)
                for later, _ in stages[index + 1 :]:
                    yield CheckStep(later, Verdict.IDLE, "Skipped.")
                return

    def cause_of(self, error: BrokerError) -> BrokerError:
        """Return what an error comes from, where another port than the management API's was entered."""
        left = min(_PROBE_S, (self.ends_at - time.monotonic()) / 4)
        return (
            wrong_listener_error(error, self.endpoint, left, self.addresses) if self.addresses and left > 0 else error
        )

    def name(self) -> Iterator[CheckStep]:
        host, left = self.endpoint.host, self.left(_STEP_S)
        try:
            self.addresses = resolve(host, self.endpoint.port, left)
        except socket.gaierror as error:
            raise explain(error, self.endpoint.management_url, left) from error
        yield verdicts.name_step(host, self.numbers())

    def tcp(self) -> Iterator[CheckStep]:
        left = self.left(_STEP_S)
        CALL.begin(left, left)
        try:
            with connect(self.addresses, left) as connected:
                at = connected.getpeername()[0]
        except TimeoutError as error:
            raise explain(ConnectTimeoutError("no answer"), self.endpoint.management_url, left) from error
        except OSError as error:
            raise explain(error, self.endpoint.management_url, left) from error
        where = "" if at == self.endpoint.host else f" at {at}"
        yield CheckStep("TCP", Verdict.OK, f"{self.endpoint.address} accepts connections{where}.")

    def tls(self) -> Iterator[CheckStep]:
        if self.endpoint.scheme != "https":
            yield verdicts.plain_step(self.numbers())
            return
        handshake = shake(self.endpoint, self.addresses, self.left(_STEP_S))
        if self.endpoint.verify:
            yield verdicts.tls_step(handshake, datetime.now(UTC))
            return
        refusal = None
        try:
            shake(replace(self.endpoint, verify=True), self.addresses, self.left(_STEP_S))
        except BrokerError as error:
            refusal = error
        yield verdicts.unchecked_tls_step(handshake, refusal)

    def sign_in(self) -> Iterator[CheckStep]:
        self.user = self.ask(Management.whoami)
        by = " with a token" if self.endpoint.token else ""
        yield CheckStep("Sign-in", Verdict.OK, f"{verdicts.who(self.user)} signed in{by}.")

    def rights(self) -> Iterator[CheckStep]:
        judged = verdicts.tags_step(self.user)
        if judged is not None:
            yield judged
            return
        vhosts = [vhost.name for vhost in self.ask(Management.vhosts)]
        # The rest of the time is kept for the steps behind.
        enough_at = self.ends_at - 2 * _CALL_S
        management = self.management()

        def looks(vhost: str) -> bool | None:
            # Signed in it is, so every answer but this one means that there is no permission row.
            # The API has no address for a vhost that is named by a dot or two.
            if vhost in UNNAMEABLE or time.monotonic() >= enough_at:
                return None
            answer = management.get(["policies", vhost])
            if answer.status != 200 and "/" in vhost:
                management.check_slashes(answer)
            return answer.status == 200

        try:
            with ThreadPoolExecutor(4, thread_name_prefix="rights") as pool:
                answers = zip(vhosts[:_MOST_VHOSTS], pool.map(looks, vhosts[:_MOST_VHOSTS]), strict=True)
                looked = {vhost: answer for vhost, answer in answers if answer is not None}
        except AnswerError as error:
            if error.kind is not ErrorKind.SLASHES_CHANGED:
                raise
            yield CheckStep("Permissions", Verdict.WARNING, error.sentence, error.remedy)
            return
        yield verdicts.vhosts_step(self.user, len(vhosts), looked)

    def plugins(self) -> Iterator[CheckStep]:
        self.overview = overview = self.ask(Management.overview)
        self.nodes = self.ask_if_allowed(Management.nodes, [])
        self.capabilities = capabilities(overview, self.endpoint, self.nodes)
        yield verdicts.plugins_step(self.capabilities, overview.management_version or "", self.nodes)

    def prometheus(self) -> Iterator[CheckStep]:
        addresses = [url for urls in self.capabilities.addresses.values() for url in urls]
        if not addresses:
            yield verdicts.no_listener_step(self.user, self.overview)
            return
        left = self.left(_CALL_S)
        answers = locate(
            self.client(self.endpoint.at_prometheus()), addresses, Limits(connect=left, read=left, total=left)
        )
        yield from verdicts.prometheus_steps(self.capabilities, self.nodes, answers)

    def acting(self) -> Iterator[CheckStep]:
        needed = bool(self.endpoint.acting_username)
        try:
            vhosts = [vhost.name for vhost in self.ask(Management.vhosts)]
            # Most of what people have is there.
            vhosts.sort(key=lambda name: name != "/")
            if vhosts:
                for step in amqp_steps(self.endpoint, self.overview, vhosts, self.tags_of, self.left):
                    yield step if needed else verdicts.optional(step)
        except BrokerError as error:
            step = CheckStep("AMQP", Verdict.CRITICAL, error.sentence, error.remedy)
            yield step if needed else verdicts.optional(step)

    def tags_of(self, endpoint: Endpoint) -> frozenset[str]:
        try:
            return self.ask(Management.whoami, endpoint).tag_set
        except ForbiddenError:
            return frozenset()  # a user without any tag can't even ask who it is

    def numbers(self) -> list[str]:
        """Return the addresses without their ports."""
        return [str(address[0]) for _, address in self.addresses]

    def ask(self, call: Callable[[Management], T], endpoint: Endpoint | None = None) -> T:
        """Make one call of the management API within what is left of the time."""
        return call(self.management(endpoint))

    def ask_if_allowed(self, call: Callable[[Management], T], otherwise: T) -> T:
        """The same, with an answer of ours where this user, or this server, may not or can not tell."""
        try:
            return self.ask(call)
        except UnreachableError:
            raise
        except BrokerError:
            return otherwise

    def management(self, endpoint: Endpoint | None = None) -> Management:
        left = self.left(_CALL_S)
        client = self.client(endpoint or self.endpoint)
        client.limits = Limits(connect=min(_STEP_S, left), read=left, total=left)
        return Management(client.endpoint, client=client)

    def client(self, endpoint: Endpoint) -> Client:
        """Return the one client of an endpoint."""
        for client in self.clients:
            if client.endpoint == endpoint:
                return client
        self.clients.append(Client(endpoint))
        return self.clients[-1]

    def left(self, most: float) -> float:
        """Return seconds for the next step. Raises UnreachableError when there are none."""
        left = self.ends_at - time.monotonic()
        if left <= 0:
            raise UnreachableError(
                ErrorKind.TOO_SLOW,
                f"{self.endpoint.address} did not complete the test within {self.total_s:g} s.",
                "Check the node's load and memory, and the network connection.",
            )
        return min(most, left)
