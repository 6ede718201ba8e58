"""Fetches a broker's definitions with sequential requests, within an overall time and size limit."""

import time
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from functools import cached_property, partial

from brokers.core import clock
from brokers.polling.definitions.clients import (
    Client,
    StuckConsumers,
    fetch_clients_by_connection,
    find_stuck_consumers,
)
from brokers.polling.pacing.reasons import MOST_CONSUMERS
from brokers.polling.responses.channels import summarize_publishers
from brokers.polling.responses.costs import RequestCost
from brokers.rabbitmq.errors import (
    BrokerError,
    ErrorKind,
    ResponseError,
    UnauthorizedError,
    UnreachableError,
    quote_name,
)
from brokers.rabbitmq.http.client import RequestStats
from brokers.rabbitmq.management.channels import ChannelInfo
from brokers.rabbitmq.management.client import Management
from brokers.rabbitmq.management.streams import StreamConsumer
from brokers.rabbitmq.management.structs import Binding, Consumer, Exchange, Node, Overview, Policy, Queue, Vhost
from brokers.rabbitmq.own_queues import TAP_CONSUMER_TAG
from brokers.registry.connections import BrokerClients

# Limits for a whole refresh: seconds, and total bytes of all responses.
DEADLINE_S = 45.0
MAX_BYTES = 256 * 1024 * 1024
# Channels are not listed if the broker has more than this many.
MOST_CHANNELS = 2_000
# Above this, listing bindings only for the timeline costs the broker too much.
_MAX_QUEUES_FOR_BINDINGS = 1_000
# Maximum number of vhosts to check for access individually. Any others that appear inaccessible are assumed to be.
_ASKED_VHOSTS = 20


@dataclass
class BrokerDefinitions:
    """The definitions fetched from a broker. A field is None if it was not fetched. `remarks` explains failures."""

    overview: Overview | None = None
    nodes: list[Node] | None = None
    vhosts: list[Vhost] | None = None
    policies: list[Policy] | None = None
    operator_policies: list[Policy] | None = None
    exchanges: list[Exchange] | None = None
    queues: list[Queue] | None = None
    # Requested on small brokers, and whenever a queue has a dead-letter exchange (`bindings_wanted`).
    bindings: list[Binding] | None = None
    bindings_wanted: bool = False
    # Not requested if there are too many.
    consumers: list[Consumer] | None = None
    # Warren's live taps, which `consumers` omits.
    tap_consumers: list[Consumer] = field(default_factory=list)
    channels: list[ChannelInfo] | None = None
    channels_missing: str = ""
    stuck: StuckConsumers = field(default_factory=dict)
    # By connection name. Requested only if a consumer or a listed publisher is on a connection that is new.
    connections: Mapping[str, Client] = field(default_factory=dict)
    # Requested only if the broker has a stream.
    stream_consumers: list[StreamConsumer] | None = None
    streams_missing: str = ""
    # Vhosts that the monitoring user can't access. None if unknown.
    closed: frozenset[str] | None = None
    # Vhosts that appear empty and whose access check failed.
    unsure: frozenset[str] = frozenset()
    unanswered: set[str] = field(default_factory=set)
    remarks: list[str] = field(default_factory=list)
    measures: list[RequestCost] = field(default_factory=list)

    @cached_property
    def client_names_by_connection(self) -> dict[str, str]:
        """Client-provided connection names, keyed by the broker's connection name."""
        return {connection: client.name for connection, client in self.connections.items() if client.name}

    def has_failed(self, *requests: str) -> bool:
        """Return whether one of the requests, such as "its consumers", failed or was given up."""
        return not self.unanswered.isdisjoint(requests)

    @property
    def is_queue_list_paginated(self) -> bool:
        return any(call.what.startswith("/api/queues") and "page_size=" in call.what for call in self.measures)


def group_by_vhost[V: (Policy, Exchange, Binding)](objects: Iterable[V] | None) -> dict[str, tuple[V, ...]]:
    grouped: dict[str, list[V]] = {}
    for entry in objects or ():
        grouped.setdefault(entry.vhost, []).append(entry)
    return {vhost: tuple(several) for vhost, several in grouped.items()}


class _LimitExceededError(BrokerError):
    """The refresh exceeded its overall time or size limit."""


def fetch_definitions(
    clients: BrokerClients, *, known_connections: Mapping[str, Client] | None = None
) -> BrokerDefinitions:
    """Fetch all definitions. Failed requests are skipped and recorded in `remarks`.

    Raises BrokerError if no request succeeds, for example if the broker is unreachable or rejects the credentials.
    """
    declared = BrokerDefinitions(connections=known_connections or {})
    ends = clock.monotonic() + DEADLINE_S
    left = MAX_BYTES

    def record_request_stats(cost: RequestStats) -> None:
        nonlocal left
        declared.measures.append(RequestCost(cost.what, "", cost.seconds, cost.bytes, cost.wire_bytes))
        left -= cost.bytes
        if clock.monotonic() > ends:
            raise _LimitExceededError(
                ErrorKind.TOO_SLOW,
                f"{clients.endpoint.address} did not report its definitions within {DEADLINE_S:g} s.",
                "Check the broker's load and the network.",
            )
        if left < 0:
            raise _LimitExceededError(
                ErrorKind.TOO_LARGE,
                f"{clients.endpoint.address} sent more than {MAX_BYTES // (1024 * 1024):,} MB of definitions.",
                "Check that the URL points to RabbitMQ, and check any proxy in between.",
            )

    asking = _DefinitionsFetcher(
        declared, Management(clients.endpoint, client=clients.patient, measured=record_request_stats)
    )
    api = asking.api
    declared.overview = asking.fetch_or_record_error("its overview", api.fetch_overview)
    declared.nodes = asking.fetch_or_record_error("its nodes", api.list_nodes)
    declared.vhosts = asking.fetch_or_record_error("its vhosts", api.list_vhosts)
    declared.policies = asking.fetch_or_record_error("its policies", api.list_policies)
    declared.operator_policies = asking.fetch_or_record_error("its operator policies", api.list_operator_policies)
    declared.exchanges = asking.fetch_or_record_error("its exchanges", api.list_exchanges)
    declared.queues = asking.fetch_or_record_error("its queues", api.list_queue_definitions)
    declared.bindings_wanted = _uses_dead_lettering(declared)
    if declared.bindings_wanted or len(declared.queues or ()) <= _MAX_QUEUES_FOR_BINDINGS:
        declared.bindings = asking.fetch_or_record_error(
            "its bindings", lambda: [binding for binding in api.list_bindings() if binding.source]
        )
    totals = declared.overview.totals if declared.overview is not None else None
    if totals is not None and (totals.consumers or 0) <= MOST_CONSUMERS:
        _fetch_consumers(declared, asking)
    if totals is not None:
        _fetch_channels(declared, asking, totals.channels or 0)
    _fetch_stream_consumers(declared, asking)
    declared.closed, declared.unsure = _find_inaccessible_vhosts(declared, asking)
    _fetch_client_details(declared, asking)
    if asking.error is not None and asking.answered == 0:
        asking.error.measures = declared.measures  # type: ignore[attr-defined]
        raise asking.error
    return declared


@dataclass(slots=True)
class _DefinitionsFetcher:
    declared: BrokerDefinitions
    api: Management
    answered: int = 0
    error: BrokerError | None = None
    # Stop making requests, because the broker is unreachable or a limit was exceeded.
    ended: bool = False

    def fetch_or_record_error[T](self, what: str, call: Callable[[], T]) -> T | None:
        self.declared.unanswered.add(what)
        if self.ended:
            return None
        began = time.perf_counter()
        try:
            answer = call()
        except BrokerError as error:
            self.error = error
            # After a successful request, a 401 applies only to this endpoint. Before one, the credentials are wrong.
            refused = isinstance(error, UnauthorizedError) and not self.answered
            self.ended = refused or isinstance(error, UnreachableError | _LimitExceededError)
            self.declared.remarks.append(f"The broker did not report {what}: {error.detail}")
            self.declared.measures.append(RequestCost(what, "", time.perf_counter() - began, 0, 0, error.detail))
            return None
        self.answered += 1
        self.declared.unanswered.remove(what)
        return answer


def _fetch_consumers(declared: BrokerDefinitions, asking: _DefinitionsFetcher) -> None:
    consumers = asking.fetch_or_record_error("its consumers", asking.api.list_consumers_with_prefetch)
    if consumers is not None:
        declared.consumers = [one for one in consumers if one.consumer_tag != TAP_CONSUMER_TAG]
        declared.tap_consumers = [one for one in consumers if one.consumer_tag == TAP_CONSUMER_TAG]


def _fetch_channels(declared: BrokerDefinitions, asking: _DefinitionsFetcher, channels: int) -> None:
    if channels > MOST_CHANNELS:
        declared.channels_missing = (
            f"The broker has {channels:,} channels. Warren lists at most {MOST_CHANNELS:,}, to limit broker load."
        )
        return
    before = len(declared.remarks)
    declared.channels = asking.fetch_or_record_error("its channels", asking.api.list_channels)
    if declared.channels is None:
        declared.channels_missing = " ".join(declared.remarks[before:])


def _fetch_client_details(declared: BrokerDefinitions, asking: _DefinitionsFetcher) -> None:
    consumers, channels = declared.consumers, declared.channels
    if consumers and channels:
        find_stuck = partial(find_stuck_consumers, asking.api, consumers, channels)
        declared.stuck = asking.fetch_or_record_error("its consumers’ channels", find_stuck) or {}
    listed = summarize_publishers(channels, 0)
    # Without the channel list, the broker has too many connections to list, too.
    needed = {consumer.channel.connection_name for consumer in consumers or ()} if channels is not None else set()
    needed |= {channel.connection for channel in listed.behind}
    if listed.waiting or listed.without_confirms or needed - {None, ""} - declared.connections.keys():
        fetch_clients = partial(fetch_clients_by_connection, asking.api)
        declared.connections = asking.fetch_or_record_error("its connections", fetch_clients) or {}


def _fetch_stream_consumers(declared: BrokerDefinitions, asking: _DefinitionsFetcher) -> None:
    if not any(queue.type == "stream" for queue in declared.queues or ()):
        return

    def fetch_if_plugin_enabled() -> list[StreamConsumer] | None:
        try:
            return asking.api.list_stream_consumers()
        except ResponseError as error:
            # Without the plugin, 3.10 returns 406 and later versions return 404 (measured).
            if error.kind not in {ErrorKind.NOT_FOUND, ErrorKind.PLUGIN_OFF} and error.status != 406:
                raise
            # A disabled plugin is not an error.
            declared.streams_missing = (
                "Stream consumers are unknown because the rabbitmq_stream_management plugin is not enabled."
            )
            return None

    before = len(declared.remarks)
    declared.stream_consumers = asking.fetch_or_record_error("its stream consumers", fetch_if_plugin_enabled)
    declared.streams_missing = declared.streams_missing or " ".join(declared.remarks[before:])


def _uses_dead_lettering(declared: BrokerDefinitions) -> bool:
    """Return whether any queue argument or policy sets a dead-letter exchange."""
    key = "dead-letter-exchange"
    policies = (*(declared.policies or ()), *(declared.operator_policies or ()))
    return any(f"x-{key}" in queue.declared_arguments for queue in declared.queues or ()) or any(
        key in policy.keys for policy in policies
    )


def _find_inaccessible_vhosts(
    declared: BrokerDefinitions, asking: _DefinitionsFetcher
) -> tuple[frozenset[str] | None, frozenset[str]]:
    """Return two sets: the vhosts that the monitoring user can't access, and those that couldn't be checked.

    Every vhost has a default exchange, so a vhost with no visible exchanges is probably inaccessible. Such vhosts are
    checked with an extra request. If access is denied, RabbitMQ responds with 401 up to version 4.0, and with 404 in
    later versions.
    """
    if declared.vhosts is None or declared.exchanges is None:
        return None, frozenset()
    with_exchanges = {exchange.vhost for exchange in declared.exchanges}
    silent = sorted(vhost.name for vhost in declared.vhosts if vhost.name not in with_exchanges)
    closed, unsure = set(silent[_ASKED_VHOSTS:]), set()
    for name in silent[:_ASKED_VHOSTS]:
        is_open = asking.fetch_or_record_error(
            f"whether vhost {quote_name(name)} is accessible", partial(asking.api.can_access_vhost, name)
        )
        if is_open is None:
            unsure.add(name)
        elif not is_open:
            closed.add(name)
    return frozenset(closed), frozenset(unsure)
