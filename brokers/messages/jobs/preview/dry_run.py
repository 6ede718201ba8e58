"""Predicts where a replay would route its messages, without publishing any."""

from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import replace
from itertools import islice

import msgspec

from brokers.messages.content.reading import load_queue_reader
from brokers.messages.content.source.finder import SourceFinder
from brokers.messages.errors import ReplayError
from brokers.messages.identity import hash_message
from brokers.messages.jobs.archive.archiving import get_archived_messages
from brokers.messages.jobs.preview.scan_sample import ScanSelectionSummary
from brokers.messages.jobs.preview.subscribers import SubscriberCheck
from brokers.messages.jobs.preview.target_forecast import forecast_pauses, forecast_unsendable_messages
from brokers.messages.jobs.preview.target_warnings import (
    describe_dead_end,
    describe_overflows,
    describe_rejection_risk,
    extrapolate_counts,
)
from brokers.messages.jobs.replay.replay_pass import require_no_resource_alarm
from brokers.messages.jobs.sources.queue_source import describe_replay_refusal
from brokers.messages.jobs.sources.stored_source import build_delivery
from brokers.messages.jobs.sources.undo_source import iter_source_messages
from brokers.messages.ledger.redeliveries import RedeliveryTracker, load_possibly_sent_messages, load_redelivery_tracker
from brokers.messages.ledger.spec import MessageSelection, Spec
from brokers.messages.reading.consuming.memory_budget import REORDERED
from brokers.messages.reading.peek import peeking
from brokers.messages.reading.peek.report import PeekedMessage
from brokers.messages.reading.queues.descriptions import describe_peek
from brokers.messages.reading.queues.planning import Note, PeekMethod, needs_policy_consent
from brokers.messages.reading.queues.unacked import count_messages_held_by_consumers
from brokers.messages.reading.read_decision import decide_read
from brokers.messages.sending.batch import Preparer
from brokers.messages.sending.preparing.changes import ChangeCounter
from brokers.messages.sending.preparing.dry_run_report import (
    DAMAGED,
    OTHER_KEYS,
    DryRun,
    Duplicates,
    HeldBackCount,
    Risk,
    Way,
)
from brokers.messages.sending.preparing.outgoing import Outgoing
from brokers.messages.sending.preparing.preparation import build_message_preparer
from brokers.messages.sending.preparing.risks import RiskCheck
from brokers.messages.sending.preparing.routes import Routes
from brokers.messages.sending.preparing.selection_filter import ReplayFilter
from brokers.messages.sending.routing.destination import Destination
from brokers.messages.sending.routing.exchanges import TargetExchanges
from brokers.messages.sending.routing.origin import load_source_finder
from brokers.messages.store.contents import read_content
from brokers.messages.store.damage import get_damaged_segments
from brokers.messages.store.notes import Doubt
from brokers.messages.store.storage import iter_loaded_messages
from brokers.messages.store.undo_copies import count_damaged_copies
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.connection import connect
from brokers.rabbitmq.amqp.fields import CodecError
from brokers.rabbitmq.amqp.raw_message import RawMessage
from brokers.rabbitmq.errors import UnreachableError
from brokers.registry.connections import get_amqp_address
from brokers.registry.models import Broker
from brokers.topology.reading import Topology, fetch_topology

# The sample size. The remaining messages are assumed to be similar.
EXAMINED_AT_MOST = 5000
# With a filter, this many messages are read to count the matches.
SEARCHED_AT_MOST = 50_000
_IN_ARCHIVE = "Archived: the message had reached its delivery limit, so requeuing would have destroyed it."

_MAX_KEYS_LISTED = 50

# An exchange, a routing key and the queues that they route to.
_WayKey = tuple[str, str, tuple[str, ...]]


def dry_run_replay(broker: Broker, spec: Spec, target: Broker | None = None, by_whom: str = "") -> DryRun:
    """Predict the result of replaying a queue by peeking at its messages.

    The peek is skipped if the messages can't be requeued safely. If the peek finds a message at its delivery limit,
    that message is archived, because requeuing would destroy it. Raises BrokerError or ReplayError.
    """
    max_count = min(spec.first or EXAMINED_AT_MOST, EXAMINED_AT_MOST) if spec.select.selects_all else EXAMINED_AT_MOST
    info, plan = decide_read(broker, spec.vhost, spec.queue, max_count, allow_policy=spec.allow_policy)
    facts = info.facts
    total = facts.ready or 0
    refusal = describe_replay_refusal(plan, facts, spec.queue)
    if refusal:
        raise ReplayError(refusal)
    target = target or broker
    if plan.method is not PeekMethod.RETURN or plan.may_archive_all:
        why = f"No messages were read. {describe_peek(plan, facts, spec.queue).title}"
        report = forecast_replay_without_reading(spec, broker, target, total, why)
        return replace(report, needs_policy=needs_policy_consent(facts) and Note.UNTESTED_VERSION not in plan.notes)
    if facts.queue_type == "classic" and not spec.select.selects_all:
        # Reading a classic queue is harmless at any length.
        max_count = SEARCHED_AT_MOST
    archived = 0

    def add_to_forecast(message: PeekedMessage) -> None:
        nonlocal archived
        if message.archive_id is not None:
            archived += 1
            return
        forecast.add_message(build_delivery(message.raw, redelivered=message.redelivered))

    departed = load_redelivery_tracker(broker, spec.vhost, spec.queue, is_quorum=facts.queue_type == "quorum")
    with _open_forecast(spec, broker, target, departed) as forecast:
        peek = peeking.peek_queue(
            broker,
            spec.vhost,
            spec.queue,
            max_count,
            by_whom=by_whom,
            allow_policy=spec.allow_policy,
            each=add_to_forecast,
        )
    counted, why = peek.facts, peek.warning
    if peek.memory_limit and spec.select.selects_all:
        why = "The broker’s free memory limited the preview. The job needs memory only for messages that stay."
        why += "" if peek.order_kept else f" {REORDERED}"
    held = count_messages_held_by_consumers(
        broker, spec.vhost, spec.queue, info.record, counted.ready, counted.consumers
    )
    report = replace(forecast.build_report(total), held_by_consumers=held, stopped_early=why)
    if not archived:
        return report
    return replace(
        report, examined=report.examined + archived, stay=(*report.stay, HeldBackCount(_IN_ARCHIVE, archived))
    )


def forecast_replay_without_reading(spec: Spec, source: Broker, target: Broker, total: int, why: str) -> DryRun:
    """Report what is known from the number of messages alone. Raises BrokerError."""
    report = DryRun(total, 0, why=why, risks=_list_queue_risks(spec, source))
    if spec.target is None or spec.target.kind != "queue":
        return report
    queue = spec.target.queue
    topology = fetch_topology(target, spec.target_vhost)
    count = min(total, spec.first or total)
    if spec.max_backlog is None:
        full = describe_overflows(target, spec.target_vhost, topology, Counter({queue: count}), 0)
    else:
        full = forecast_pauses(spec, target, topology, {queue: (Destination(), count)}, 0)
    lost = "" if spec.target.keep_routing_key else describe_rejection_risk(queue, topology)
    return replace(report, lost_if_rejected=lost, full=full)


def _list_queue_risks(spec: Spec, source: Broker) -> tuple[Risk, ...]:
    """Return the risks that are known without routing any message."""
    risks = RiskCheck(spec, source, source, Topology({}, {}, ()))
    risks.add_saved_question()
    return risks.list_risks()


def forecast_replay_of_stored_messages(spec: Spec, source: Broker, target: Broker, total: int) -> DryRun:
    """Predict a replay of `total` archived messages or undo copies. Raises BrokerError or ArchiveUnreadableError."""
    most = EXAMINED_AT_MOST if spec.select.selects_all else SEARCHED_AT_MOST
    doubts = load_possibly_sent_messages(source, spec.vhost, spec.queue, undo_of=spec.undo_of)
    with _open_forecast(spec, source, target, RedeliveryTracker(doubted=doubts)) as forecast:
        if spec.undo_of is None:
            rows = get_archived_messages(source, spec.vhost, spec.queue)
            for row in iter_loaded_messages(rows.values_list("pk", flat=True)[:most]):
                message = build_delivery(read_content(row), redelivered=row.redelivered)
                forecast.add_message(message, str(Doubt(row.doubt).label))
            damaged = rows.filter(segment__in=get_damaged_segments()).count()
        else:
            for copy in islice(iter_source_messages(spec.undo_of), most):
                forecast.add_message(copy.raw, str(copy.doubt.label))
            damaged = count_damaged_copies(spec.undo_of)
    forecast.add_damaged_messages(damaged)
    return forecast.build_report(total)


def forecast_replay_from_scan(scanned: ScanSelectionSummary, spec: Spec, source: Broker, target: Broker) -> DryRun:
    """Predict a replay of scanned messages, without reading the queue. Raises BrokerError or ScanUnavailableError."""
    count = len(scanned.digests)
    doubts = load_possibly_sent_messages(source, spec.vhost, spec.queue)
    skipped = Counter({digest: len(notes) for digest, notes in doubts.items()}) & Counter(scanned.digests)
    held = Counter(why for digest, number in skipped.items() for why in list(doubts[digest])[:number])
    if spec.target is None:
        stay = tuple(HeldBackCount(*pair) for pair in held.items())
        return DryRun(
            count,
            count,
            count,
            stay=stay,
            size=scanned.selected.size / max(1, count),
            risks=_list_queue_risks(spec, source),
        )
    unfiltered = msgspec.structs.replace(spec, select=MessageSelection())
    with _open_forecast(unfiltered, source, target, RedeliveryTracker()) as forecast:
        forecast.add_scanned_messages(scanned, skipped, held)
    return forecast.build_report(count)


@contextmanager
def _open_forecast(spec: Spec, source: Broker, target: Broker, departed: RedeliveryTracker) -> Iterator[_Forecast]:
    """Yield a forecast that can check the management user's permissions. Raises BrokerError."""
    vhost = spec.target_vhost
    topology = fetch_topology(target, vhost)
    sources = load_source_finder(source, spec, topology)
    with ExitStack() as stack:
        exchanges = None
        if spec.target and _accepts_publishers(target):
            connection = stack.enter_context(connect(get_amqp_address(target, vhost), "Warren: dry run"))
            exchanges = TargetExchanges(connection, topology)
        yield _Forecast(
            source, target, spec, sources, build_message_preparer(spec, target, sources, exchanges), departed
        )


def _accepts_publishers(broker: Broker) -> bool:
    """A permission check would hang during a resource alarm. The job waits for the alarm to end, and checks then."""
    try:
        require_no_resource_alarm(broker)
    except UnreachableError:
        return False
    return True


class _Forecast:
    """Builds a dry run's report by predicting where each message would be routed."""

    def __init__(
        self,
        source: Broker,
        target: Broker,
        spec: Spec,
        sources: SourceFinder,
        preparer: Preparer,
        departed: RedeliveryTracker,
    ) -> None:
        # Tracks the messages that may have left the queue before.
        self._departed = departed
        self._spec = spec
        self._target = target
        self._target_kind = spec.target.kind if spec.target else ""
        self._paths = paths = sources.target_paths
        self._topology = paths.topology
        self._reader = load_queue_reader(source.pk, spec.vhost, spec.queue)
        self._preparer = preparer
        self._routes = Routes(paths.topology)
        self._risks = RiskCheck(spec, source, target, paths.topology)
        self._risks.add_saved_question()
        self._subscribers = SubscriberCheck(sources, self._reader)
        self._replay_exchanges: set[str] = set()
        # For each target queue, the destination of a message that it is most likely to lose.
        self._destinations: dict[str, Destination] = {}
        self._safety_copies = 0
        self._rejection_risk = ""
        self._filter = ReplayFilter(spec.select, self._reader)
        self._ways: Counter[_WayKey] = Counter()
        self._stays: Counter[str] = Counter()
        self._masked_keys: dict[bytes, str] = {}
        self._changes = ChangeCounter(self._reader)
        # Keyed by (route, queue).
        self._duplicates: Counter[tuple[_WayKey, str]] = Counter()
        self._died_in: set[str] = set()
        self._gone: set[str] = set()
        self._examined = self._chosen = self._size = 0

    def add_message(self, message: Delivery, doubt: str = "") -> None:
        self._examined += 1
        first = self._spec.first
        if not self._filter.is_selected(message) or (first is not None and self._chosen >= first):
            return
        self._chosen += 1
        self._size += len(message.body)
        if why_held := self._departed.classify(message, hash_message(message)).note or doubt:
            self._stays[why_held] += 1
        else:
            self._route_message(message, 1)

    def add_scanned_messages(self, scanned: ScanSelectionSummary, skipped: Counter[bytes], held: Counter[str]) -> None:
        """Add a selection. The messages that the replay would skip are counted by digest and by reason."""
        self._examined = self._chosen = len(scanned.digests)
        self._size = scanned.selected.size
        self._stays.update(held)
        for message, count in scanned.iter_sample(skipped):
            self._route_message(message, count)

    def add_damaged_messages(self, count: int) -> None:
        if self._spec.first:
            count = min(count, self._spec.first - self._chosen)
        if count:
            # Their size is unknown, so it must not lower the average.
            self._size += count * self._size // max(1, self._chosen)
            self._examined += count
            self._chosen += count
            self._stays[DAMAGED] += count

    def build_report(self, total: int) -> DryRun:
        """Build the dry run's report for a source that holds `total` messages. Raises BrokerError."""
        broker = self._target
        vhost = self._spec.target_vhost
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
            go=_list_ways(ways),
            stay=tuple(HeldBackCount(reason, count) for reason, count in self._stays.most_common(50)),
            left_off=tuple(sorted(one.name for one in changes if (one.part, one.action) == ("header", "removed"))),
            changes=changes,
            kept_headers=self._changes.kept_headers,
            lost_if_rejected=self._rejection_risk,
            replay_exchanges=tuple(sorted(self._replay_exchanges)),
            safety_copies=self._safety_copies,
            risks=(*self._subscribers.list_risks(), *self._risks.list_risks()),
            retry_questions=self._risks.list_retry_questions(),
            size=self._size / max(1, self._chosen),
            duplicates=tuple(Duplicates(*pair) for pair in (+duplicates).most_common(50)),
            died_in=tuple(sorted(self._died_in - {""})),
            gone=tuple(sorted(self._gone)),
            last_name_rule=self._reader.settings.last_name_rule,
        )
        counts = extrapolate_counts(report, spec)
        if spec.max_backlog is None:
            return replace(report, full=describe_overflows(broker, vhost, topology, counts, report.size))
        targets = {queue: (self._destinations[queue], count) for queue, count in counts.items()}
        return replace(report, full=forecast_pauses(spec, broker, topology, targets, report.size))

    def _exclude_unavailable_targets(self, broker: Broker, vhost: str) -> None:
        """Count the messages for a down or full queue as not sent. Raises BrokerError."""
        groups = {way: (self._routes.get_route_to_queues(way[2]), count) for way, count in self._ways.items()}
        for (way, reason), count in forecast_unsendable_messages(
            broker, vhost, groups, self._size / max(1, self._chosen), is_paced=self._spec.max_backlog is not None
        ).items():
            self._ways[way] -= count
            self._stays[reason] += count
        self._ways = +self._ways

    def _route_message(self, message: Delivery, count: int) -> None:
        if self._preparer.deletes:
            return
        outgoing = self._preparer.prepare(message, "1")
        if why_held := self._risks.find_obstacle(message, outgoing):
            self._stays[why_held] += count
            self._risks.add(outgoing, is_sent=False)
            return
        exchange = outgoing.exchange.decode(errors="replace")
        key = self._mask_routing_key(message, outgoing)
        queues = tuple(queue.name for queue in self._routes.get_route(outgoing).queues)
        if not queues:
            self._stays[self._explain_unroutable_message(outgoing, exchange, key)] += count
            return
        way = exchange, key, queues
        self._ways[way] += count
        source_queue = outgoing.source.queue
        self._died_in.add(source_queue)
        if self._target_kind == "origin" and source_queue:
            self._duplicates.update({(way, queue): count for queue in queues if queue != source_queue})
        else:
            self._subscribers.add(message, outgoing.source, queues)
        self._risks.add(outgoing, is_sent=True)
        for queue in queues:
            if queue not in self._destinations or outgoing.destination.drops_rejection:
                self._destinations[queue] = outgoing.destination
        if self._target_kind in {"queue", "own_queue"} and not self._rejection_risk:
            self._rejection_risk = describe_dead_end(self._paths, queues[0], outgoing.routing_key, key)
        if outgoing.destination.uses_replay_exchange:
            self._replay_exchanges.add(exchange)
        if outgoing.destination.safety_note:
            self._safety_copies += count
        self._record_changes(message, outgoing, count)

    def _record_changes(self, message: Delivery, outgoing: Outgoing, count: int) -> None:
        received = outgoing.source.received or (message.exchange, message.routing_key)
        body = message.body if outgoing.edited_body is None else outgoing.edited_body
        # A malformed value inside a header is sent as it is, but can't be shown.
        with suppress(CodecError):
            self._changes.add(
                RawMessage(*received, message.properties, message.body),
                RawMessage(outgoing.exchange, outgoing.routing_key, outgoing.properties, body),
                count,
            )

    def _mask_routing_key(self, message: Delivery, outgoing: Outgoing) -> str:
        """Return the outgoing routing key for display, since routing keys can contain personal data."""
        key = outgoing.routing_key
        if not outgoing.exchange and outgoing.destination.queue in self._topology.queues:
            return key.decode(errors="replace")
        # Masking is slow. If a key's first message leaves it visible, no other message can hide it.
        if key not in self._masked_keys:
            content = self._reader.read(RawMessage(message.exchange, key, message.properties, message.body))
            self._masked_keys[key] = content.masked_message.routing_key.decode(errors="replace")
        return self._masked_keys[key]

    def _explain_unroutable_message(self, outgoing: Outgoing, exchange: str, key: str) -> str:
        if self._target_kind == "own_queue":
            queue = self._reader.mask_text(outgoing.destination.queue) if exchange else key
            self._gone.add(queue)
            return f"The source queue {queue} no longer exists."
        if exchange not in self._topology.router:
            return f"There is no exchange {exchange}."
        where = f"exchange {exchange}" if exchange else "the default exchange"
        return f"No queue is bound to {where} with the routing key {key or '(empty)'}."


def _list_ways(ways: Counter[_WayKey]) -> tuple[Way, ...]:
    """Return the most common ways, and then the sum of all other routing keys for each exchange and set of queues."""
    ordered = ways.most_common()
    listed = Counter(dict(ordered[:_MAX_KEYS_LISTED]))
    for (exchange, key, queues), count in ordered[_MAX_KEYS_LISTED:]:
        listed[exchange, OTHER_KEYS if exchange else key, queues] += count
    return tuple(Way(*way, count) for way, count in listed.items())
