"""Predicts where a replay would route its messages, without publishing any."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, replace
from typing import Protocol

import msgspec

from brokers.messages import peeking
from brokers.messages.content import load_content_reader
from brokers.messages.errors import ReplayError
from brokers.messages.facts import get_api_as_management_user
from brokers.messages.identity import hash_message
from brokers.messages.memory_budget import REORDERED
from brokers.messages.peek_planning import PeekMethod
from brokers.messages.queue_limits import (
    describe_overflow,
    get_limits_that_drop_messages,
    get_limits_that_reject_messages,
)
from brokers.messages.replay.changes import Change, ChangeCounter, KeptHeader
from brokers.messages.replay.departures import RedeliveryTracker, load_possibly_sent_messages, load_redelivery_tracker
from brokers.messages.replay.outgoing import MessagePreparer, Outgoing, resolve_destination
from brokers.messages.replay.queue_source import describe_replay_refusal
from brokers.messages.replay.routes import Routes
from brokers.messages.replay.selection_filter import ReplayFilter
from brokers.messages.replay.sources import load_source_finder
from brokers.messages.replay.spec import MessageSelection, Spec
from brokers.messages.replay.target_forecast import forecast_unsendable_messages
from brokers.messages.unacked import count_messages_held_by_consumers
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.connection import connect
from brokers.rabbitmq.amqp.fields import CodecError, Table
from brokers.rabbitmq.amqp.properties import decode_headers
from brokers.rabbitmq.amqp.raw_message import RawMessage
from brokers.rabbitmq.deaths import Origin
from brokers.rabbitmq.errors import ForbiddenError, NotFoundError
from brokers.rabbitmq.routing_keys import StepBudget, build_literal_routing_key
from brokers.rabbitmq.structs import Queue
from brokers.registry.connections import get_amqp_address
from brokers.registry.models import Broker
from brokers.topology.reading import Topology, fetch_topology

# The sample size. The remaining messages are assumed to be similar.
EXAMINED_AT_MOST = 5000
# With a filter, this many messages are read to count the matches.
SEARCHED_AT_MOST = 50_000
_IN_ARCHIVE = "Archived: the message had reached its delivery limit, so requeuing would have destroyed it."

# The maximum number of queues whose length limit is checked.
ASKED_AT_MOST = 20

# An exchange, a routing key and the queues that they route to.
_WayKey = tuple[str, str, tuple[str, ...]]


@dataclass(frozen=True, slots=True)
class Way:
    """An exchange and routing key, with the queues they route to and the number of messages using them."""

    exchange: str
    routing_key: str
    queues: tuple[str, ...]
    count: int


@dataclass(frozen=True, slots=True)
class HeldBackCount:
    """The number of messages that a replay would not send for a particular reason."""

    reason: str
    count: int


@dataclass(frozen=True, slots=True)
class Duplicates:
    """The number of unwanted copies that a replay would deliver to a queue.

    Copies arise when a message is replayed to its original exchange, which also routes it to queues where it never
    failed.
    """

    queue: str
    count: int


@dataclass(frozen=True, slots=True)
class DryRun:
    """The predicted result of a replay, based on a sample of the queue's messages.

    - `total` is the number of ready messages in the queue.
    - `examined` is the size of the sample.
    - `why` explains why no sample was read, if reading was unsafe.
    - `lost_if_rejected` warns that the target queue would lose messages that its consumers reject.
    - `full` holds a warning for each queue that would overflow.
    - `size` is the average body size in bytes.
    - `died_in` names the queues in which the messages originally failed.
    - `gone` names the original queues that no longer exist.
    - `held_by_consumers` is the number of unacked messages, which can't be replayed.
    """

    total: int
    examined: int
    chosen: int = 0
    why: str = ""
    go: tuple[Way, ...] = ()
    stay: tuple[HeldBackCount, ...] = ()
    left_off: tuple[str, ...] = ()
    lost_if_rejected: str = ""
    full: tuple[str, ...] = ()
    size: float = 0
    duplicates: tuple[Duplicates, ...] = ()
    died_in: tuple[str, ...] = ()
    gone: tuple[str, ...] = ()
    held_by_consumers: int = 0
    # Why fewer messages were read than a dry run normally reads.
    stopped_early: str = ""
    last_name_rule: int = 0
    # These two have message content, masked by the current rules.
    changes: tuple[Change, ...] = ()
    kept_headers: tuple[KeptHeader, ...] = ()
    # Warren's exchanges that the replay would publish through, declaring them if necessary.
    replay_exchanges: tuple[str, ...] = ()
    # How many messages would be sent without reaching their source queue, and so get a safety copy.
    safety_copies: int = 0


def dry_run_replay(broker: Broker, spec: Spec, target: Broker | None = None, by_whom: str = "") -> DryRun:
    """Predict the result of replaying a queue by peeking at its messages.

    The peek is skipped if the messages can't be requeued safely. If the peek finds a message at its delivery limit,
    that message is archived, because requeuing would destroy it. Raises BrokerError or ReplayError.
    """
    max_count = min(spec.first or EXAMINED_AT_MOST, EXAMINED_AT_MOST) if spec.select.selects_all else EXAMINED_AT_MOST
    info, plan = peeking.prepare_peek(broker, spec.vhost, spec.queue, max_count, raise_limit=False)
    facts = info.facts
    total = facts.ready or 0
    refusal = describe_replay_refusal(plan, facts, spec.queue)
    if refusal:
        raise ReplayError(refusal)
    where = target or broker, spec.vhost if spec.target.vhost is None else spec.target.vhost
    if plan.method is not PeekMethod.RETURN:
        why = "No messages were read, because reading would remove them from the queue."
        lost = describe_rejection_risk(spec.target.queue, fetch_topology(*where)) if spec.target.kind == "queue" else ""
        return DryRun(
            total, 0, why=why, lost_if_rejected=lost, full=_predict_overflow_from_message_count(spec, total, *where)
        )
    if facts.queue_type == "classic" and not spec.select.selects_all:
        # Reading a classic queue is harmless at any length.
        max_count = SEARCHED_AT_MOST
    forecast = _Forecast(spec, broker, where, load_redelivery_tracker(broker, spec.vhost, spec.queue))
    archived = 0

    def add_to_forecast(message: peeking.PeekedMessage) -> None:
        nonlocal archived
        if message.archive_id is not None:
            archived += 1
            return
        raw = message.raw
        forecast.add_message(
            Delivery(0, message.redelivered, raw.exchange, raw.routing_key, raw.properties, raw.body),
        )

    peek = peeking.peek_queue(broker, spec.vhost, spec.queue, max_count, by_whom=by_whom, each=add_to_forecast)
    counted, why = peek.facts, peek.warning
    if peek.memory_limit and spec.select.selects_all:
        why = "The broker’s free memory limited the dry run. The job needs memory only for messages that stay."
        why += "" if peek.order_kept else f" {REORDERED}"
    held = count_messages_held_by_consumers(
        broker, spec.vhost, spec.queue, info.record, counted.ready, counted.consumers
    )
    report = replace(forecast.build_report(total, *where), held_by_consumers=held, stopped_early=why)
    if not archived:
        return report
    return replace(
        report, examined=report.examined + archived, stay=(*report.stay, HeldBackCount(_IN_ARCHIVE, archived))
    )


def forecast_replay_of_messages(
    messages: Iterable[tuple[Delivery, str, str]], spec: Spec, source: Broker, where: tuple[Broker, str], total: int
) -> DryRun:
    """Predict the result of replaying messages that are already loaded. Raises BrokerError.

    `messages` holds (message, duplicate warning, failure group key) tuples. `where` is the target broker and vhost.
    """
    forecast = _Forecast(
        spec, source, where, RedeliveryTracker(doubted=load_possibly_sent_messages(source, spec.vhost, spec.queue))
    )
    for message, doubt, group_key in messages:
        forecast.add_message(message, doubt, group_key)
    return forecast.build_report(total, *where)


class Route(Protocol):
    """A message's original exchange and routing key, and the queue in which it failed, if known."""

    @property
    def exchange(self) -> bytes: ...
    @property
    def routing_key(self) -> bytes: ...
    @property
    def queue(self) -> str: ...
    @property
    def masked_key(self) -> bytes | None: ...
    @property
    def has_exchange(self) -> bool: ...


def convert_route_to_origin(route: Route | None) -> Origin | None:
    if route is None:
        return None
    return Origin(route.exchange, (route.routing_key,), route.queue, "", has_exchange=route.has_exchange)


@dataclass(frozen=True, slots=True)
class ScanSelectionSummary:
    """A summary of the messages that a user selected in a queue scan.

    `origins` counts the messages by original exchange and routing key. `size` is their total size in bytes.
    """

    digests: tuple[bytes, ...]
    origins: tuple[tuple[Route | None, int], ...]
    size: int


def forecast_replay_from_scan(
    scanned: ScanSelectionSummary, spec: Spec, source: Broker, where: tuple[Broker, str]
) -> DryRun:
    """Predict the result of replaying scanned messages, without reading the queue. Raises BrokerError."""
    count = len(scanned.digests)
    doubts = load_possibly_sent_messages(source, spec.vhost, spec.queue)
    held = Counter(why for digest, n in Counter(scanned.digests).items() for why in list(doubts.get(digest, ()))[:n])
    if not spec.target.requires_publishing:
        return DryRun(count, count, count, stay=tuple(HeldBackCount(*pair) for pair in held.items()))
    forecast = _Forecast(msgspec.structs.replace(spec, select=MessageSelection()), source, where, RedeliveryTracker())
    forecast.add_scanned_messages(scanned, held)
    return forecast.build_report(count, *where)


class _Forecast:
    """Builds a dry run's report by predicting where each message would be routed.

    The constructor fetches the target vhost's topology and may raise BrokerError.
    """

    def __init__(self, spec: Spec, source: Broker, where: tuple[Broker, str], departed: RedeliveryTracker) -> None:
        # Tracks the messages that may have left the queue before.
        self._departed = departed
        self._spec, self._topology = spec, fetch_topology(*where)
        self._reader, self._sources = load_content_reader(spec.queue), load_source_finder(source, spec, self._topology)
        self._preparer = MessagePreparer(
            spec.target,
            "dry",
            hold_after=spec.hold_after,
            impersonates=True,
            sources=self._sources,
            reader=self._reader,
            header_edits=spec.header_edits,
        )
        self._filter = ReplayFilter(spec.select, self._reader)
        self._ways: Counter[_WayKey] = Counter()
        self._stays: Counter[str] = Counter()
        self._changes = ChangeCounter(self._reader)
        # Keyed by (route, queue).
        self._duplicates: Counter[tuple[_WayKey, str]] = Counter()
        self._shown_keys: dict[bytes, str] = {}
        self._died_in: set[str] = set()
        self._gone: set[str] = set()
        self._examined = self._chosen = self._size = 0

    def add_message(self, message: Delivery, doubt: str = "", group_key: str = "") -> None:
        self._examined += 1
        first = self._spec.first
        if not self._filter.is_selected(message, group_key) or (first is not None and self._chosen >= first):
            return
        self._chosen += 1
        self._size += len(message.body)
        outgoing = self._preparer.prepare(message, "")
        why_held = self._departed.classify(message, hash_message(message)).note or doubt or outgoing.held
        if why_held:
            self._stays[why_held] += 1
        elif not self._preparer.deletes:
            self._route_message(message, outgoing)

    def add_scanned_messages(self, scanned: ScanSelectionSummary, held: Counter[str]) -> None:
        """Predict the routes of the messages that a user selected in a queue scan.

        `held` gives the number of selected messages that the replay would skip, keyed by reason.
        """
        self._examined = self._chosen = len(scanned.digests)
        self._size = scanned.size
        self._stays.update(held)
        # A scan doesn't record which route a held message has, so the most common routes are assumed.
        to_skip = held.total()
        for route, total in sorted(scanned.origins, key=lambda pair: -pair[1]):
            count, to_skip = max(0, total - to_skip), max(0, to_skip - total)
            if route is not None and route.masked_key is not None:
                self._shown_keys[route.routing_key] = route.masked_key.decode(errors="replace")
            origin = convert_route_to_origin(route)
            exchange, key, why_held = resolve_destination(self._spec.target, origin, None, self._sources)
            if why_held:
                self._stays[why_held] += count
            else:
                self._add_route(exchange, key, None, self._sources.find_source_queue(origin), count)
        self._stays = +self._stays

    def build_report(self, total: int, broker: Broker, vhost: str) -> DryRun:
        """Build the dry run's report for a source queue that holds `total` messages. Raises BrokerError."""
        self._exclude_unavailable_targets(broker, vhost)
        spec, topology, ways = self._spec, self._topology, self._ways
        duplicates: Counter[str] = Counter()
        for (way, queue), count in self._duplicates.items():
            duplicates[queue] += min(count, ways[way])
        changes = self._changes.changes
        report = DryRun(
            max(total, self._examined),
            self._examined,
            self._chosen,
            go=tuple(Way(*way, count) for way, count in ways.most_common(50)),
            stay=tuple(HeldBackCount(reason, count) for reason, count in self._stays.most_common(50)),
            left_off=tuple(sorted(one.name for one in changes if (one.part, one.action) == ("header", "removed"))),
            changes=changes,
            kept_headers=self._changes.kept_headers,
            lost_if_rejected=_describe_first_rejection_risk(ways, topology)
            if spec.target.kind in {"queue", "own_queue"}
            else "",
            size=self._size / max(1, self._chosen),
            duplicates=tuple(Duplicates(*pair) for pair in (+duplicates).most_common(50)),
            died_in=tuple(sorted(self._died_in - {""})),
            gone=tuple(sorted(self._gone)),
            last_name_rule=self._reader.settings.last_name_rule,
        )
        return _add_overflow_warnings(report, spec, topology, broker, vhost)

    def _exclude_unavailable_targets(self, broker: Broker, vhost: str) -> None:
        """Update the prediction so that messages for a down or full queue count as not sent.

        Raises BrokerError.
        """
        routes = Routes(self._topology)
        groups = {way: (routes.get_route_to_queues(way[2]), count) for way, count in self._ways.items()}
        for (way, reason), count in forecast_unsendable_messages(
            broker, vhost, groups, self._size / max(1, self._chosen)
        ).items():
            self._ways[way] -= count
            self._stays[reason] += count
        self._ways = +self._ways

    def _route_message(self, message: Delivery, outgoing: Outgoing) -> None:
        try:
            body = message.body if outgoing.edited_body is None else outgoing.edited_body
            self._changes.add(
                RawMessage(message.exchange, message.routing_key, message.properties, message.body),
                RawMessage(outgoing.exchange, outgoing.routing_key, outgoing.properties, body),
            )
            sent = decode_headers(outgoing.properties) or ()
        except CodecError:
            sent = ()
        if self._reader.has_masking_rules and (outgoing.exchange or outgoing.died_in not in self._topology.queues):
            self._remember_masked_routing_key(message, outgoing.routing_key)
        self._add_route(outgoing.exchange, outgoing.routing_key, sent, outgoing.died_in, 1)

    def _remember_masked_routing_key(self, message: Delivery, key: bytes) -> None:
        """Store the masked version of a routing key, since routing keys can contain personal data."""
        shown = self._reader.read(replace(message, routing_key=key)).masked_message.routing_key
        if shown != key:
            self._shown_keys[key] = shown.decode(errors="replace")

    def _add_route(self, to: bytes, routing_key: bytes, headers: Table | None, died_in: str, count: int) -> None:
        exchange, key = to.decode(errors="replace"), routing_key.decode(errors="replace")
        router = self._topology.router
        if exchange not in router:
            self._stays[f"There is no exchange {exchange}."] += count
            return
        if headers is None:
            queues = tuple(
                sorted(
                    {
                        name
                        for name, _ in router.find_possible_destinations(
                            exchange, build_literal_routing_key(key), StepBudget()
                        )
                    }
                )
            )
        else:
            queues = tuple(sorted(router.find_destination_queues(exchange, key, headers)))
        key = self._shown_keys.get(routing_key) or self._reader.mask_text(key)
        if not queues and self._spec.target.kind == "own_queue" and not exchange:
            self._stays[f"The source queue {key} no longer exists."] += count
            self._gone.add(key)
            return
        if not queues:
            where = f"exchange {exchange}" if exchange else "the default exchange"
            self._stays[f"No queue is bound to {where} with the routing key {key or '(empty)'}."] += count
            return
        self._ways[exchange, key, queues] += count
        self._died_in.add(died_in)
        if self._spec.target.kind == "origin" and died_in:
            self._duplicates.update({((exchange, key, queues), queue): count for queue in queues if queue != died_in})


def _describe_first_rejection_risk(ways: Iterable[tuple[str, str, tuple[str, ...]]], topology: Topology) -> str:
    queues = sorted({key for exchange, key, _ in ways if not exchange})
    return next((why for why in (describe_rejection_risk(queue, topology) for queue in queues) if why), "")


def _add_overflow_warnings(report: DryRun, spec: Spec, topology: Topology, broker: Broker, vhost: str) -> DryRun:
    """Add a warning to the report for each target queue that would overflow. Raises BrokerError."""
    # Assume that the unexamined messages take the same routes.
    scale = report.total / report.examined if report.examined else 1
    for most in (spec.first, len(spec.select.digests)):
        if most and report.chosen:
            scale = min(scale, most / report.chosen)
    reached = [
        (topology.queues[name], round(way.count * max(1, scale)))
        for way in report.go
        for name in way.queues
        if name in topology.queues
    ]
    return replace(report, full=describe_overflows(broker, vhost, reached, report.size))


def _predict_overflow_from_message_count(spec: Spec, total: int, broker: Broker, vhost: str) -> tuple[str, ...]:
    """Return a warning if `total` messages would overflow the target queue.

    A dry run uses this check when it can't read the messages and knows only their number. Raises BrokerError.
    """
    queue = fetch_topology(broker, vhost).queues.get(spec.target.queue) if spec.target.kind == "queue" else None
    return () if queue is None else describe_overflows(broker, vhost, [(queue, min(total, spec.first or total))], 0)


def describe_rejection_risk(name: str, topology: Topology) -> str:
    """Return a warning if a queue would lose replayed messages that its consumers reject.

    A message that is replayed directly to a queue gets the queue's name as its routing key. If it is then rejected and
    the dead-letter exchange has no binding for that key, RabbitMQ drops it. Return an empty string if there is no such
    risk.
    """
    queue = topology.queues.get(name)
    if queue is None or queue.type == "stream":
        return ""
    dead = topology.dead_letter_settings_by_queue[name]
    if dead.exchange is None or dead.keeps:
        return ""
    key = name if dead.key is None else dead.key
    if topology.router.find_possible_destinations(dead.exchange, build_literal_routing_key(key), StepBudget()):
        return ""
    where = f"exchange {dead.exchange}" if dead.exchange else "the default exchange"
    remedy = (
        "Bind a queue to the exchange with this key first." if dead.exchange else f"Declare a queue named {key} first."
    )
    return f"{name} dead-letters to {where}, which has no binding for the routing key {key or '(empty)'}. {remedy}"


def describe_overflows(
    broker: Broker, vhost: str, reached: Iterable[tuple[Queue, int]], size: float
) -> tuple[str, ...]:
    """Return a warning for each queue that would drop messages to make room for replayed ones.

    `reached` holds (queue, number of replayed messages) pairs, and `size` is the average message size in bytes. Raises
    BrokerError.
    """
    more: Counter[str] = Counter()
    for queue, count in reached:
        if queue.type != "stream" and (queue.declared_arguments or queue.policy or queue.operator_policy):
            more[queue.name] += count
    management, details = get_api_as_management_user(broker), []
    for name, count in more.most_common(ASKED_AT_MOST):
        try:
            record = management.fetch_queue(vhost, name)
        except (ForbiddenError, NotFoundError):
            continue
        if get_limits_that_reject_messages(record):
            # It drops nothing, and `forecast_unsendable_messages` covers the copies that it would dead-letter.
            continue
        limits = get_limits_that_drop_messages(record)
        if not limits:
            continue
        # The statistics are seconds old, and a new queue has none yet.
        with connect(get_amqp_address(broker, vhost), "Warren: dry run") as connection:
            ready, _ = peeking.fetch_queue_counts(connection, name)
        counted = record.messages or 0
        length = counted if ready is None else ready + (record.messages_unacknowledged or 0)
        mean_size = (record.message_bytes or 0) / counted if counted else size
        current = {"max-length": length, "max-length-bytes": round(length * mean_size)}
        detail = describe_overflow(
            name, limits, current, {"max-length": count, "max-length-bytes": math.ceil(count * size)}
        )
        details += [detail] if detail else []
    return tuple(details)
