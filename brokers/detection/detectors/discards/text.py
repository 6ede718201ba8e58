"""Describes an episode of loss as a finding."""

import math

from django.urls import reverse
from msgspec.structs import replace

from brokers.core.severity import Severity
from brokers.core.text import formats
from brokers.core.text.wording import format_quantity
from brokers.detection.analysis.failure_text import format_names
from brokers.detection.detectors.discards.episodes import BROKER, Episode
from brokers.findings.faults import LOSS_CODES, STOPPED_SUFFIX, UNATTRIBUTED_SUFFIX, ProblemIdentity
from brokers.findings.finding import Finding
from brokers.metrics.consumer_states.state import ConsumerState
from brokers.metrics.exits.routes import ExitSettings, get_exit_settings
from brokers.metrics.series.latest_snapshot import LatestSnapshot
from brokers.metrics.series.metrics import Kind
from brokers.rabbitmq.dead_letters.routes import Reason
from brokers.registry.slots import KnownObject
from brokers.status.details import describe_application, get_queue_traits
from brokers.status.queue_capacity import get_length_limit
from brokers.status.text.overflow import advise_on_full_queue, format_loss_rate

_UNIT = "messages lost per minute"
_TITLES = {
    Reason.REJECTED: "Losing rejected messages",
    Reason.DELIVERY_LIMIT: "Losing messages at the delivery limit",
    Reason.EXPIRED: "Losing expired messages",
    Reason.MAXLEN: "Full and losing messages",
}
_CAUSES = {
    Reason.REJECTED: "rejected by consumers",
    Reason.DELIVERY_LIMIT: "requeued until the delivery limit",
    Reason.EXPIRED: "expired unprocessed",
    Reason.MAXLEN: "over the length limit",
}
_BY_LIMITS = frozenset({Reason.EXPIRED, Reason.MAXLEN})
# With a TTL up to this long, the fault is dated from when the first expired message began to wait.
_SHORT_TTL_S = 3600
# A start that is estimated from a failure state can be this much too early.
_START_ERROR_MS = 30_000
_JUDGING_MS = 150_000


def identify_episode(broker_id: int, episode: Episode) -> ProblemIdentity:
    code = LOSS_CODES[episode.reason]
    if episode.slot == BROKER:
        return ProblemIdentity(broker_id, "broker", "", "", code + UNATTRIBUTED_SUFFIX)
    return ProblemIdentity(broker_id, "queue", episode.vhost, episode.name, code)


def describe_total(episode: Episode) -> str:
    return f"About {format_quantity(_count(episode), 'message')} {'was' if _count(episode) == 1 else 'were'} lost"


def build_broker_finding(broker_id: int, episode: Episode, queues: list[KnownObject]) -> Finding:
    names = format_names([f"{queue.name} (vhost {queue.vhost})" for queue in queues]) if queues else ""
    advice = "Add a dead-letter exchange to the queues that have none. Dead-lettered messages name their queue."
    if any(get_exit_settings(queue).detail.type is None for queue in queues):
        advice = f"Grant the monitoring user access to the candidates’ vhosts, so that Warren can check them. {advice}"
    return Finding(
        code=identify_episode(broker_id, episode).code,
        kind="broker",
        severity=Severity.WARNING if episode.reason in _BY_LIMITS else Severity.CRITICAL,
        title="Losing messages at a length limit" if episode.reason is Reason.MAXLEN else _TITLES[episode.reason],
        detail=f"{describe_total(episode)}: {_CAUSES[episode.reason]}, with no dead-letter exchange. "
        f"RabbitMQ doesn’t report from which queue.{f' Candidates: {names}.' if names else ''}",
        advice=advice,
        since_ms=episode.since_ms,
        messages=_count(episode),
        level=round(episode.per_minute, 1),
        unit=_UNIT,
        is_loss=True,
        last_loss_ms=episode.last_ms,
        may_be_intended=episode.reason in _BY_LIMITS,
    )


def build_queue_finding(snapshot: LatestSnapshot, episode: Episode, queue: KnownObject) -> Finding:
    own = get_exit_settings(queue)
    reason = episode.reason
    is_refusing = reason is Reason.MAXLEN and own.rejects_when_full
    is_broken = own.exchange is not None and own.drops(reason) and not is_refusing
    is_critical = is_broken or reason is not Reason.EXPIRED or (episode.is_heavy and episode.is_large)
    is_stalled = snapshot.table(Kind.QUEUE).get_value(queue.slot, "consumer_state") == ConsumerState.STALLED
    waited_s = own.ttl_s if reason is Reason.EXPIRED and own.ttl_s <= _SHORT_TTL_S else 0
    return Finding(
        code=LOSS_CODES[reason],
        kind="queue",
        vhost=queue.vhost,
        name=queue.name,
        slot=queue.slot,
        severity=Severity.CRITICAL if is_critical else Severity.WARNING,
        title=_TITLES[reason],
        detail=_describe_loss(snapshot, episode, queue, "" if is_refusing else _describe_route(own, reason)),
        advice=_advise(own, reason, is_broken=is_broken, is_stalled=is_stalled),
        links=_build_links(snapshot.broker_id, queue, own, reason, is_broken=is_broken),
        since_ms=episode.since_ms - round(1000 * waited_s),
        messages=_count(episode),
        level=round(episode.per_minute, 1),
        unit=_UNIT,
        is_loss=True,
        last_loss_ms=episode.last_ms,
        may_be_intended=reason is not Reason.DELIVERY_LIMIT and not is_broken,
        first_evidence_ms=_find_first_evidence(snapshot, episode),
        weight=60 + int(math.log10(1 + episode.per_minute / 60)),
    )


def _find_first_evidence(snapshot: LatestSnapshot, episode: Episode) -> int | None:
    if episode.reason is Reason.REJECTED:
        return episode.since_ms + _START_ERROR_MS
    # Expiry that stayed routine for longer than it takes to judge has got worse since.
    worse_ms = episode.routine_ms - _JUDGING_MS - 6 * snapshot.cadence_ms
    return worse_ms if worse_ms > episode.since_ms else None


def lower_if_routine(finding: Finding, episode: Episode) -> Finding:
    if not episode.is_routine:
        return finding
    return replace(
        finding,
        severity=Severity.NOTICE,
        title="Messages expire unprocessed",
        detail=f"About {format_quantity(_count(episode), 'message')} expired, with no dead-letter exchange.",
        advice="If these messages matter, raise the TTL or add a dead-letter exchange.",
        is_loss=False,
    )


def build_follow_up(last: Finding, episode: Episode, earlier: Finding | None) -> Finding:
    """Turn an episode's last finding into an event, which includes an `earlier` event that is still open."""
    total = replace(episode, messages=episode.messages + ((earlier and earlier.messages) or 0))
    # The rest of a queue's detail describes its current state, which goes out of date.
    cause = last.detail.partition(": ")[2] if episode.slot == BROKER else f"{_CAUSES[episode.reason]}."
    return replace(
        last,
        code=last.code + STOPPED_SUFFIX,
        title="Messages lost",
        detail=f"{describe_total(total)}: {cause} The loss stopped before anyone acknowledged it.",
        advice="RabbitMQ can’t restore the messages, so publish them again from their source. "
        "Acknowledge this problem to close it.",
        since_ms=earlier.since_ms if earlier else episode.since_ms,
        messages=_count(total),
        level=float(_count(total)),
        unit="messages lost",
        is_event=True,
        is_follow_up=True,
        may_be_intended=False,
        slot=None,
        weight=0.0,
    )


def _count(episode: Episode) -> int:
    return max(1, round(episode.messages))


def _describe_loss(snapshot: LatestSnapshot, episode: Episode, queue: KnownObject, route: str) -> str:
    own = get_exit_settings(queue)
    table = snapshot.table(Kind.QUEUE)
    cause = _CAUSES[episode.reason]
    if episode.reason is Reason.DELIVERY_LIMIT and own.delivery_limit < math.inf:
        cause += f" of {own.delivery_limit:.0f}"
    if episode.reason is Reason.EXPIRED and own.ttl_s < math.inf:
        cause += f" (TTL {formats.format_duration(own.ttl_s)})"
    if episode.reason is Reason.MAXLEN and (limit := get_length_limit(own.detail)):
        most = formats.format_size(limit.size or 0) if limit.messages is None else f"{limit.messages:,}"
        cause = f"{'new ones rejected' if limit.refuses else 'the oldest dropped'} at the length limit of {most}"
    has_rate = episode.is_heavy or episode.sightings >= 3
    rate = f", at {format_loss_rate(episode.per_minute / 60)}" if has_rate else ""
    parts = [f"{describe_total(episode)}{rate}: {cause}.", route]
    traits = get_queue_traits(queue)
    if table.get_value(queue.slot, "consumers") == 0 and episode.reason in _BY_LIMITS:
        parts.append("No consumers." if traits.needs_consumer else "")
    elif table.get_value(queue.slot, "consumer_state") == ConsumerState.STALLED:
        parts.append("Consumers are not acking.")
    if table.get_value(queue.slot, "consumers") > 0 and traits.last_consumers:
        parts.append(f"Consumed by {format_names([describe_application(name) for name in traits.last_consumers])}.")
    return " ".join(filter(None, parts))


def _describe_route(own: ExitSettings, reason: Reason) -> str:
    if reason in own.cycle_reasons:
        return "The dead-letter route leads back to this queue, and RabbitMQ drops messages in such a cycle."
    if own.exchange is None:
        return "The queue has no dead-letter exchange."
    if not own.loses_dead_letters:
        return "The queue now has a dead-letter route."
    name = formats.isolate_bidi_text(own.exchange or "(default)")
    return f"The dead-letter exchange {name} {'does not exist' if own.lacks_exchange else 'routes them to no queue'}."


def _advise(own: ExitSettings, reason: Reason, *, is_broken: bool, is_stalled: bool) -> str:
    if reason in own.cycle_reasons:
        return "Check the consumers. Then remove the queue’s TTL or limit, or dead-letter to a queue outside the cycle."
    if is_broken and own.lacks_exchange:
        return "Declare the dead-letter exchange, and bind a queue to it."
    if is_broken:
        return "Bind a queue to the dead-letter exchange, or correct the dead-letter routing key."
    if reason not in _BY_LIMITS:
        return "Add a dead-letter exchange to keep failed messages. Then check the consumer’s errors."
    if own.detail.is_dead_letter_queue:
        return "Replay or archive the dead letters, or raise the queue’s TTL or length limit."
    if reason is Reason.MAXLEN:
        return advise_on_full_queue(refuses=own.rejects_when_full, is_stalled=is_stalled)
    return "Check the consumers, or raise the message TTL. To keep expired messages, add a dead-letter exchange."


def _build_links(
    broker_id: int, queue: KnownObject, own: ExitSettings, reason: Reason, *, is_broken: bool
) -> tuple[tuple[str, str], ...]:
    def build_url(view: str, /, *args: str, **query: str) -> str:
        return reverse(f"pages:{view}", args=[broker_id, *args], query={"vhost": queue.vhost, **query})

    if is_broken and own.exchange and own.lacks_exchange:
        return (("Declare the exchange…", build_url("operation", "exchange.declare", name=own.exchange, type="topic")),)
    if is_broken and own.exchange and own.loses_dead_letters:
        key = own.detail.dead_letter_faults[0].key
        return (("Bind a queue…", build_url("operation", "binding.add", source=own.exchange, routing_key=key)),)
    if own.exchange is None and reason not in _BY_LIMITS:
        return (("Add a dead-letter queue", build_url("retry", queue=queue.name)),)
    return ()
