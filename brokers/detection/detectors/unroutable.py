"""Reports each exchange that drops or keeps returning messages that somebody expects."""

from itertools import pairwise
from typing import Final, NamedTuple

import msgspec
from django.urls import reverse

from brokers.core.clock import MINUTE_MS
from brokers.core.severity import Severity
from brokers.core.text import formats
from brokers.core.text.wording import format_quantity
from brokers.detection.clients import drop_causes
from brokers.detection.clients.drop_causes import Deletion, Routing
from brokers.detection.clients.drop_counts import (
    Drops,
    ExchangeCounts,
    Interval,
    count_drops,
    fetch_channel_counters,
)
from brokers.detection.clients.queues import find_queues_of_user, pair_with_vhost
from brokers.detection.clients.reading import clean_name, get_api, quote_names, report_failed_request
from brokers.detection.detector import Context, Detector, Result, Schedule
from brokers.findings.finding import Finding
from brokers.findings.models import Source
from brokers.metrics.series.latest_snapshot import LatestSnapshot
from brokers.metrics.series.metrics import Kind
from brokers.polling.definitions.fetch import MOST_CHANNELS
from brokers.registry.models import Broker
from brokers.registry.slots import KnownObject
from brokers.status.nodes import has_resource_alarm

# Drops are ongoing after this many intervals and messages, at about one message a minute or more.
_MIN_INTERVALS, _MIN_MESSAGES = 3, 5
# Fewer drops are reported only if the exchange counted them. They are a notice, unless they recur or are this many.
_BURST_MESSAGES: Final = 50
# By then, ongoing drops have been recognized as such, and the timeline has any deletion that caused them.
_SETTLED_MS: Final = 55_000
_INTERVAL_MS: Final = 30_000
_KEPT_INTERVALS: Final = 10
_SHORTEST_QUIET_MS, _LONGEST_QUIET_MS = 85_000, 15 * MINUTE_MS
# Inspections of an exchange become rarer as its drops continue, up to this interval.
_REINSPECT_MS: Final = 10 * MINUTE_MS
_MAX_INSPECTIONS: Final = 5


class _Sample(NamedTuple):
    start_ms: int
    end_ms: int
    drops: Drops

    @property
    def rate(self) -> float:
        return self.drops.messages * 1000 / (self.end_ms - self.start_ms)


class _Episode(msgspec.Struct):
    """An exchange's latest intervals with drops. `started_ms` is 0 until the drops count as ongoing."""

    samples: list[_Sample] = []
    started_ms: int = 0
    inspected_ms: int = 0
    # The rates at the last two inspections. A change is inspected twice, because the channels' rates lag behind.
    inspected_rates: list[float] = []
    had_down_queues: bool = False
    routing: Routing = msgspec.field(default_factory=Routing)

    @property
    def quiet_ms(self) -> int:
        """How long the drops must pause to count as stopped. One long gap may be chance, so it is ignored."""
        gaps = sorted(after.end_ms - before.end_ms for before, after in pairwise(self.samples))
        return min(max(3 * gaps[-2], _SHORTEST_QUIET_MS), _LONGEST_QUIET_MS) if gaps[1:] else _LONGEST_QUIET_MS

    @property
    def is_sporadic(self) -> bool:
        """Whether messages were certainly dropped, but too rarely or briefly to count as ongoing."""
        is_certain = all(one.drops.earlier is not None and not one.drops.is_returned for one in self.samples)
        return is_certain and not self.started_ms

    @property
    def since_ms(self) -> int:
        return self.started_ms or self.samples[0].end_ms

    @property
    def first_evidence_ms(self) -> int:
        """When the drops probably began. Rare ones that the exchange had before may have been going on unseen."""
        first = self.samples[0]
        gap_ms = (self.samples[-1].end_ms - first.end_ms) // max(1, len(self.samples) - 1)
        unseen_ms = 3 * gap_ms if first.drops.earlier and gap_ms > 1.5 * _INTERVAL_MS else 0
        return self.since_ms - _INTERVAL_MS - unseen_ms

    @property
    def per_minute(self) -> float:
        if len(self.samples) < _MIN_INTERVALS:
            span_ms = max(MINUTE_MS, self.samples[-1].end_ms - self.samples[0].start_ms)
            return sum(one.drops.messages for one in self.samples) * MINUTE_MS / span_ms
        # The first interval may have begun before the drops did.
        earlier, *samples = self.samples[-4:]
        return sum(one.drops.messages for one in samples) * MINUTE_MS / (samples[-1].end_ms - earlier.end_ms)

    def count_settled(self, now_ms: int) -> float:
        return sum(one.drops.messages for one in self.samples if now_ms - one.end_ms >= _SETTLED_MS)

    def needs_inspection(self, now_ms: int) -> bool:
        if any(drop_causes.has_rate_changed(rate, self.per_minute / 60) for rate in self.inspected_rates):
            return True
        return now_ms - self.inspected_ms >= min(_REINSPECT_MS, (self.inspected_ms - self.since_ms) / 3)

    def add(self, sample: _Sample) -> None:
        self.samples = [*self.samples, sample][-_KEPT_INTERVALS:]
        if self.started_ms:
            return
        run = [sample]
        for earlier in reversed(self.samples[:-1]):
            if run[-1].end_ms - earlier.end_ms > self.quiet_ms:
                return
            run.append(earlier)
            needed = max(_MIN_MESSAGES, (sample.end_ms - earlier.end_ms) / MINUTE_MS)
            if len(run) >= _MIN_INTERVALS and sum(one.drops.messages for one in run) >= needed:
                self.samples, self.started_ms = run[::-1], earlier.end_ms
                return


class _State(msgspec.Struct):
    counted_ms: int = 0
    # The end of the last gap in polling, or of an alarm that blocked publishers. Neither shows a recovery.
    resumed_ms: int = 0
    # By exchange ID.
    episodes: dict[int, _Episode] = {}
    channel_counters: ExchangeCounts = {}


def find_unroutable_messages(context: Context) -> Result:
    """Return a problem for each exchange with ongoing drops. The broker is queried only while there are drops."""
    broker = context.broker
    now_ms = context.now_ms
    snapshot = context.snapshot
    state = context.load_state(_State)
    result = Result(state=state)
    if has_resource_alarm(snapshot):
        state.resumed_ms = snapshot.at_ms
    if interval := count_drops(snapshot, state.counted_ms, lambda: _count_by_channel(broker, snapshot, state, result)):
        _update_episodes(state, interval)
    table, inspections = snapshot.table(Kind.EXCHANGE), 0
    episodes = [
        (table.objects[row], one) for slot, one in state.episodes.items() if (row := table.find_row(slot)) is not None
    ]
    dropping = {
        one.slot: (one.vhost, its.samples[-1].rate)
        for one, its in episodes
        if its.samples[-1].end_ms == state.counted_ms
    }
    for exchange, episode in sorted(episodes, key=lambda pair: pair[1].inspected_ms):
        # On the default exchange, occasional drops are replies to callers that have left.
        has_lost_some = exchange.name and episode.is_sporadic and episode.count_settled(state.counted_ms)
        if not (episode.started_ms or has_lost_some) or drop_causes.is_always_harmless(exchange):
            continue
        routing, latest = episode.routing, episode.samples[-1]
        deletion = drop_causes.find_deletion(broker, exchange, episode.since_ms, latest.end_ms)
        is_due = episode.needs_inspection(now_ms) if exchange.slot in dropping else not episode.inspected_ms
        if is_due and inspections < _MAX_INSPECTIONS:
            others = [
                rate for slot, (vhost, rate) in dropping.items() if vhost == exchange.vhost and slot != exchange.slot
            ]
            inspections += 1
            with report_failed_request(result):
                drop_causes.read_bindings(get_api(broker), broker, exchange, routing)
                down = drop_causes.find_down_queues(broker, snapshot, exchange, routing)
                # The last drops are counted just after a queue is back, so the cause lasts for one more inspection.
                routing.down = down or (routing.down if episode.had_down_queues else [])
                episode.had_down_queues = bool(down)
                drop_causes.read_vanished_queues(broker, exchange, routing, episode.since_ms)
                if routing.cut_off or episode.samples[0].end_ms == episode.started_ms:
                    start = (episode.samples[0].start_ms, episode.started_ms)
                    routing.cut_off = drop_causes.find_cut_off_queues(
                        broker, snapshot, exchange, routing, start, episode.per_minute / 60
                    )
                episode.inspected_ms = now_ms
                episode.inspected_rates = [*episode.inspected_rates[-1:], episode.per_minute / 60]
                matters = not exchange.name or _choose_severity(broker, exchange, episode, deletion, now_ms)
                if matters and exchange.slot in dropping and _can_list_channels(snapshot):
                    drop_causes.read_publishers(
                        get_api(broker), exchange.vhost, routing, latest.drops.messages, latest.rate, others
                    )
        if severity := _choose_severity(broker, exchange, episode, deletion, now_ms):
            if len(episode.samples) < _MIN_INTERVALS and episode.count_settled(state.counted_ms) < _BURST_MESSAGES:
                severity = "notice"
            result.findings.append(_build_finding(broker, exchange, episode, deletion, severity))
    return result


def _choose_severity(
    broker: Broker, exchange: KnownObject, episode: _Episode, deletion: Deletion, now_ms: int
) -> str | None:
    if any(deletion) or episode.routing.down:
        return "warning" if all(sample.drops.is_returned for sample in episode.samples) else "critical"
    if drop_causes.may_be_delivered_replies(broker, exchange, episode.routing):
        return None
    return drop_causes.choose_severity(broker, exchange, episode.routing, now_ms) if episode.inspected_ms else None


def _can_list_channels(snapshot: LatestSnapshot) -> bool:
    return not any(
        snapshot.table(Kind.BROKER).get_value(0, name) > MOST_CHANNELS for name in ("channels", "connections")
    )


def _count_by_channel(broker: Broker, snapshot: LatestSnapshot, state: _State, result: Result) -> ExchangeCounts:
    before = state.channel_counters
    if _can_list_channels(snapshot):
        with report_failed_request(result):
            state.channel_counters = fetch_channel_counters(broker)
    return {key: max(0, total - before.get(key, 0)) for key, total in state.channel_counters.items()}


def _update_episodes(state: _State, interval: Interval) -> None:
    if interval.start_ms > state.counted_ms:
        state.resumed_ms = interval.start_ms
    for slot, drops in interval.drops.items():
        state.episodes.setdefault(slot, _Episode()).add(_Sample(interval.start_ms, interval.end_ms, drops))
    for slot, episode in list(state.episodes.items()):
        # Messages can be counted as received in one interval, and as routed in the next.
        was_routed_late = slot in interval.surplus and not episode.started_ms
        quiet_ms = _LONGEST_QUIET_MS if episode.is_sporadic else episode.quiet_ms
        if was_routed_late or interval.end_ms - max(episode.samples[-1].end_ms, state.resumed_ms) >= quiet_ms:
            del state.episodes[slot]
    state.counted_ms = interval.end_ms


def _build_finding(
    broker: Broker, exchange: KnownObject, episode: _Episode, deletion: Deletion, severity: str
) -> Finding:
    vhost, routing = exchange.vhost, episode.routing
    cause, advice = _explain(exchange, routing, deletion)
    detail = f"{_describe_drops(episode)} {cause}"
    if routing.publishers:
        detail += f" Published by {quote_names([name for name, _ in routing.publishers])}."
    users = {user for _, user in routing.publishers} or {""}
    affected = [*deletion.deleted, *deletion.unbound] or routing.down or routing.vanished or routing.cut_off
    if routing.drops_failures and routing.work_queue:
        affected = [*affected, routing.work_queue]
    queues = affected or routing.queues or [name for user in users for name in find_queues_of_user(broker, vhost, user)]
    query = {
        "vhost": vhost,
        "source": exchange.name,
        "destination": next(iter(deletion.unbound or routing.cut_off), ""),
    }
    bind_url = reverse("pages:operation", args=[broker.pk, "binding.add"], query=query)
    return Finding(
        code="unroutable",
        kind="exchange",
        vhost=vhost,
        name=clean_name(exchange.name),
        severity=Severity(severity),
        title="Unroutable messages",
        detail=detail,
        advice=advice,
        queues=pair_with_vhost(vhost, queues),
        spares_queues=not affected,
        links=(("Bind a queue…", bind_url),) if exchange.name and not routing.down else (),
        level=float(episode.per_minute),
        unit="unroutable messages per minute",
        is_loss=not episode.samples[-1].drops.is_returned,
        may_be_intended=not (any(deletion) or routing.down) and drop_causes.may_lack_subscribers(exchange, routing),
        since_ms=episode.since_ms,
        first_evidence_ms=episode.first_evidence_ms,
    )


def _describe_drops(episode: _Episode) -> str:
    if not episode.started_ms:
        count = format_quantity(sum(one.drops.messages for one in episode.samples), "message")
        return f"RabbitMQ recently dropped {count} that matched no queue."
    per_minute = episode.per_minute
    pace = formats.format_per_second(per_minute / 60) if per_minute >= 30 else f"{formats.format_rate(per_minute)}/min"
    fate = "returning them to the publisher" if episode.samples[-1].drops.is_returned else "dropping them"
    return f"Messages match no queue, and RabbitMQ is {fate} at about {pace}."


def _explain(exchange: KnownObject, routing: Routing, deletion: Deletion) -> tuple[str, str]:
    """Return the cause of the drops, and advice."""
    if deletion.unbound:
        return (
            f"The binding to {quote_names(deletion.unbound)} was deleted.",
            "Restore the binding with its routing key. If it was deleted on purpose, stop publishing these messages.",
        )
    if names := deletion.deleted:
        return (
            f"The queues {quote_names(names)} were deleted."
            if names[1:]
            else f"The queue {quote_names(names)} was deleted.",
            "Restore the queue and its bindings. If it was deleted on purpose, stop publishing these messages.",
        )
    if routing.down:
        return (
            f"RabbitMQ doesn’t route to a queue whose node is down: {quote_names(routing.down)}.",
            "Start the node, and republish the missed messages. A quorum queue stays available if one node fails.",
        )
    if routing.drops_failures:
        source = f" of {quote_names([routing.work_queue])}" if routing.work_queue else ""
        return (
            f"By its name, the exchange carries the failed messages{source}, but no queue is bound to it.",
            "Declare the error queue, and bind it to the exchange. Then check the consumer’s errors.",
        )
    if routing.vanished:
        doubt = "" if routing.were_bound else ", which may be unrelated"
        names_text = quote_names(routing.vanished)
        return (
            f"No queue is bound. The drops began when {names_text} (auto-delete) disappeared{doubt}.",
            "Restart the subscriber so that it declares its queue again. To keep its messages, disable auto-delete.",
        )
    if routing.cut_off:
        return (
            f"A binding was probably deleted: traffic to {quote_names(routing.cut_off)} stopped as the drops began.",
            "Check the queue’s bindings. If one was deleted on purpose, stop publishing these messages.",
        )
    if not exchange.name:
        return (
            "The routing key names a queue that doesn’t exist.",
            "Correct the queue name in the publisher, or declare the queue. For RPC replies, check why callers leave.",
        )
    keep = "To keep unroutable messages, set an alternate exchange."
    if not routing.queues:
        return "No queue is bound to the exchange.", f"Bind a queue, or correct the publisher’s exchange name. {keep}"
    if routing.keys[1:]:
        keys = f"The bound routing keys are {quote_names(routing.keys)}."
    else:
        keys = f"The only bound routing key is {quote_names(routing.keys)}."
    return (
        keys if routing.keys else "No binding matches their routing key or headers.",
        f"Correct the publisher’s routing key, or add the missing binding. {keep}",
    )


DETECTOR = Detector(
    name="unroutable",
    label="Unroutable message check",
    detect=find_unroutable_messages,
    schedule=Schedule.URGENT,
    source=Source.CLIENTS,
)
