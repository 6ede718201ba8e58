"""Asks a broker for what is declared on it: one call behind the other, bounded in time and bytes as a whole."""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import TypeVar

from brokers.collect.answers.channels import publishers
from brokers.collect.answers.costs import CallMeasure
from brokers.collect.definitions.clients import StuckConsumers, client_names, find_stuck
from brokers.collect.pacing.reasons import MOST_CONSUMERS
from brokers.rabbitmq.channels import ChannelInfo
from brokers.rabbitmq.errors import (
    AnswerError,
    BrokerError,
    ErrorKind,
    NotFoundError,
    UnauthorisedError,
    UnreachableError,
    quoted,
)
from brokers.rabbitmq.management import Management, Measure
from brokers.rabbitmq.streams import StreamConsumer
from brokers.rabbitmq.structs import Binding, Consumer, Exchange, Node, Overview, Policy, Queue, Vhost
from brokers.registry.connections import Clients

# Of one reading as a whole: seconds, and bytes of all its answers together.
DEADLINE_S = 45.0
MAX_BYTES = 256 * 1024 * 1024
# As with consumers: a longer list is not asked for.
MOST_CHANNELS = 2_000
# Vhosts that seem closed are asked one by one whether they are; more of them than this are believed to be.
_ASKED_VHOSTS = 20

T = TypeVar("T")


@dataclass(slots=True)
class BrokerDefinitions:
    """What one reading brought. None: not told; then `remarks` has a sentence that tells why."""

    overview: Overview | None = None
    nodes: list[Node] | None = None
    vhosts: list[Vhost] | None = None
    policies: list[Policy] | None = None
    operator_policies: list[Policy] | None = None
    exchanges: list[Exchange] | None = None
    queues: list[Queue] | None = None
    # Responses for only where a queue has a dead-letter exchange: `bindings_wanted`.
    bindings: list[Binding] | None = None
    bindings_wanted: bool = False
    # Not asked for where there are too many.
    consumers: list[Consumer] | None = None
    channels: list[ChannelInfo] | None = None
    channels_missing: str = ""
    stuck: StuckConsumers = field(default_factory=dict)
    # Client names by connection. Requested only if there is a stuck consumer or a listed publisher to name.
    clients: dict[str, str] = field(default_factory=dict)
    # Responses for only where there is a stream.
    stream_consumers: list[StreamConsumer] | None = None
    streams_missing: str = ""
    # Vhosts into which the watching user may not look; None where that is not known.
    closed: frozenset[str] | None = None
    # Vhosts that show nothing, and did not tell why.
    unsure: frozenset[str] = frozenset()
    remarks: list[str] = field(default_factory=list)
    measures: list[CallMeasure] = field(default_factory=list)

    @property
    def paged(self) -> bool:
        """The queues did not come in one answer."""
        return any(call.what.startswith("/api/queues") and "page_size=" in call.what for call in self.measures)


class _SpentError(BrokerError):
    """The reading as a whole took too long, or brought too much."""


def read(clients: Clients, *, deadline_s: float = DEADLINE_S, max_bytes: int = MAX_BYTES) -> BrokerDefinitions:
    """Ask for everything. What is refused is left out and said.

    Raises BrokerError where the broker can't be reached, does not accept the sign-in, or told nothing at all.
    """
    declared = BrokerDefinitions()
    ends = time.monotonic() + deadline_s
    left = max_bytes

    def measured(cost: Measure) -> None:
        nonlocal left
        declared.measures.append(CallMeasure(cost.what, "", cost.seconds, cost.bytes, cost.wire_bytes))
        left -= cost.bytes
        if time.monotonic() > ends:
            raise _SpentError(
                ErrorKind.TOO_SLOW,
                f"{clients.endpoint.address} did not report its definitions within {deadline_s:g} s.",
                "Check the broker's load and the network.",
            )
        if left < 0:
            raise _SpentError(
                ErrorKind.TOO_LARGE,
                f"{clients.endpoint.address} sent more than {max_bytes // (1024 * 1024):,} MB of definitions.",
                "Check that the URL points to RabbitMQ, and check any proxy in between.",
            )

    asking = _Reader(declared, Management(clients.endpoint, client=clients.patient, measured=measured))
    api = asking.api
    declared.overview = asking.ask("its overview", api.overview)
    declared.nodes = asking.ask("its nodes", api.nodes)
    declared.vhosts = asking.ask("its vhosts", api.vhosts)
    declared.policies = asking.ask("its policies", api.policies)
    declared.operator_policies = asking.ask("its operator policies", api.operator_policies)
    declared.exchanges = asking.ask("its exchanges", api.exchanges)
    declared.queues = asking.ask("its queues", api.queue_definitions)
    declared.bindings_wanted = _letters_go(declared)
    if declared.bindings_wanted:
        declared.bindings = asking.ask(
            "its bindings", lambda: [binding for binding in api.bindings() if binding.source]
        )
    totals = declared.overview.totals if declared.overview is not None else None
    if totals is not None and (totals.consumers or 0) <= MOST_CONSUMERS:
        declared.consumers = asking.ask("its consumers", api.prefetches)
    if totals is not None:
        _ask_channels(declared, asking, totals.channels or 0)
    _ask_streams(declared, asking)
    declared.closed, declared.unsure = _closed(declared, asking)
    _ask_clients(declared, asking)
    if asking.error is not None and asking.answered == 0:
        asking.error.measures = declared.measures  # type: ignore[attr-defined]
        raise asking.error
    return declared


@dataclass(slots=True)
class _Reader:
    declared: BrokerDefinitions
    api: Management
    answered: int = 0
    error: BrokerError | None = None
    # Nothing more is asked: the broker is gone, or the reading has taken all that it may.
    ended: bool = False

    def ask(self, what: str, call: Callable[[], T]) -> T | None:
        if self.ended:
            return None
        began = time.perf_counter()
        try:
            answer = call()
        except BrokerError as error:
            self.error = error
            # A user who was let in before may not see this one thing; one who never was will not be.
            refused = isinstance(error, UnauthorisedError) and not self.answered
            self.ended = refused or isinstance(error, UnreachableError | _SpentError)
            self.declared.remarks.append(f"The broker did not report {what}: {error.sentence}")
            self.declared.measures.append(CallMeasure(what, "", time.perf_counter() - began, 0, 0, error.sentence))
            return None
        self.answered += 1
        return answer


def _ask_channels(declared: BrokerDefinitions, asking: _Reader, channels: int) -> None:
    if channels > MOST_CHANNELS:
        declared.channels_missing = (
            f"The broker has {channels:,} channels. Warren lists at most {MOST_CHANNELS:,}, to limit broker load."
        )
        return
    before = len(declared.remarks)
    declared.channels = asking.ask("its channels", asking.api.channels)
    if declared.channels is None:
        declared.channels_missing = " ".join(declared.remarks[before:])


def _ask_clients(declared: BrokerDefinitions, asking: _Reader) -> None:
    consumers, channels = declared.consumers, declared.channels
    if consumers and channels:
        declared.stuck = (
            asking.ask("its consumers’ channels", partial(find_stuck, asking.api, consumers, channels)) or {}
        )
    listed = publishers(channels, 0)
    if declared.stuck or listed.waiting or listed.without_confirms:
        declared.clients = asking.ask("its connections", partial(client_names, asking.api)) or {}


def _ask_streams(declared: BrokerDefinitions, asking: _Reader) -> None:
    if not any(queue.type == "stream" for queue in declared.queues or ()):
        return

    def stream_consumers() -> list[StreamConsumer] | None:
        try:
            return asking.api.stream_consumers()
        except AnswerError as error:
            # Without the plugin 3.10 answers 406, later ones 404 [measured].
            if error.kind not in {ErrorKind.NOT_FOUND, ErrorKind.PLUGIN_OFF} and error.status != 406:
                raise
            # A plugin that is not enabled is no fault of the broker's.
            declared.streams_missing = (
                "Stream consumers are unknown because the rabbitmq_stream_management plugin is not enabled."
            )
            return None

    before = len(declared.remarks)
    declared.stream_consumers = asking.ask("its stream consumers", stream_consumers)
    declared.streams_missing = declared.streams_missing or " ".join(declared.remarks[before:])


def _letters_go(declared: BrokerDefinitions) -> bool:
    """Tell whether any queue may have a dead-letter exchange: only then bindings are worth their price."""
    key = "dead-letter-exchange"
    policies = (*(declared.policies or ()), *(declared.operator_policies or ()))
    return any(f"x-{key}" in queue.declared for queue in declared.queues or ()) or any(
        key in policy.keys for policy in policies
    )


def _open(api: Management, vhost: str) -> bool:
    """Tell whether the user may look into a vhost; one that was deleted since it was listed hides nothing."""
    try:
        return api.looks_into(vhost)
    except NotFoundError:
        return True


def _closed(declared: BrokerDefinitions, asking: _Reader) -> tuple[frozenset[str] | None, frozenset[str]]:
    """Return the vhosts that are listed and not open to the user, and those of which that could not be found out.

    Every vhost has exchanges from its beginning, the default one at least: one that shows none is closed, which
    a call into it decides. (RabbitMQ refuses such a call with 401 up to 4.0, and with 404 since.)
    """
    if declared.vhosts is None or declared.exchanges is None:
        return None, frozenset()
    with_exchanges = {exchange.vhost for exchange in declared.exchanges}
    silent = sorted(vhost.name for vhost in declared.vhosts if vhost.name not in with_exchanges)
    closed, unsure = set(silent[_ASKED_VHOSTS:]), set()
    for name in silent[:_ASKED_VHOSTS]:
        is_open = asking.ask(f"whether vhost {quoted(name)} is accessible", partial(_open, asking.api, name))
        if is_open is None:
            unsure.add(name)
        elif not is_open:
            closed.add(name)
    return frozenset(closed), frozenset(unsure)
