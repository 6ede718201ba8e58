"""Reports messages that are destroyed at a delivery limit or length limit, by a rejection, or by their TTL."""

import math
from collections.abc import Iterable
from dataclasses import replace
from functools import cache, partial

from django.db.models import Q

from brokers.core.clock import DAY_MS
from brokers.detection.analysis.snapshot import analyze_snapshot
from brokers.detection.detector import Context, Detector, Result
from brokers.detection.detectors.discards import text
from brokers.detection.detectors.discards.episodes import BROKER, Episode, State
from brokers.detection.detectors.discards.follow_ups import list_follow_ups
from brokers.detection.expectations.standing import find_first_listing_ms, is_new_broker
from brokers.jobs.periodic.parts import has_part_failed
from brokers.metrics.consumer_states.pauses import GRACE_S
from brokers.metrics.consumer_states.state import ConsumerState
from brokers.metrics.derived_columns import FAILURES_PART
from brokers.metrics.exits.losses import Losses, find_losses
from brokers.metrics.exits.routes import get_exit_settings
from brokers.metrics.series.compact import KEEP_MS
from brokers.metrics.series.latest_snapshot import LatestSnapshot
from brokers.metrics.series.metrics import Kind
from brokers.rabbitmq.dead_letters.routes import Reason
from brokers.rabbitmq.libraries.work_patterns import WorkPattern
from brokers.registry.details import VhostDetail
from brokers.registry.slots import KnownObject
from brokers.status.details import decode_object_detail
from brokers.status.loss_evidence import ClusterHistory, bound_losses
from brokers.status.outcomes import ExitHistory, load_exit_history
from brokers.status.steps import Step
from brokers.status.text.work import get_queue_work
from brokers.timeline.models import AffectedObject

# Counters are read about every 10 seconds, so each regular detection run has new ones.
_JUDGE_EVERY_MS = 9_000
# How long a discard may wait for evidence of its queue, before it is reported on the broker.
_ATTRIBUTION_S = 90
# A queue was full for at least this long when its loss rate is first known.
_FULL_MS = 15_000
# A failure state begins about this long after the first failure.
_FAILING_MS = 60_000
# Expiry is usual if it began this soon after Warren first saw the queue.
_FROM_THE_START_MS = 120_000
_RESUMING_MS = 90_000
_MOST_ENDED_EPISODES = 500
_MOVED = "The loss is now reported on its queue."


class _Episodes:
    def __init__(self, state: State, snapshot: LatestSnapshot) -> None:
        self._table = snapshot.table(Kind.QUEUE)
        self.cluster = ClusterHistory(snapshot)
        self.by_key = {(one.slot, one.reason): one for one in state.episodes}

    def find_queue(self, slot: int) -> KnownObject | None:
        row = self._table.find_row(slot)
        return None if row is None else self._table.objects[row]

    def get(self, slot: int, reason: Reason) -> Episode:
        queue = self.find_queue(slot)
        new = Episode(slot, reason, queue.vhost, queue.name) if queue else Episode(slot, reason)
        return self.by_key.setdefault((slot, reason), new)

    def is_any_open(self, slots: Iterable[int], reason: Reason) -> bool:
        return any((slot, reason) in self.by_key and self.by_key[slot, reason].is_open for slot in slots)


def detect_discards(context: Context) -> Result:
    snapshot = context.snapshot
    state = context.load_state(State)
    if state.at_ms > snapshot.at_ms:  # The clock was set back.
        state = State()
    episodes = _Episodes(state, snapshot)
    counted_ms = max((one.at_ms for one in snapshot.recent if "delivered" in one.table(Kind.QUEUE).columns), default=0)
    if counted_ms - state.at_ms >= _JUDGE_EVERY_MS:
        usual_ms = max(snapshot.cadence_ms, context.broker.read_every_ms.get("queue.published", 0), 15_000)
        if state.at_ms and counted_ms - state.at_ms > 4 * usual_ms:
            state.resumed_ms = counted_ms
        state.at_ms = counted_ms
        history = load_exit_history(snapshot)
        bound = partial(bound_losses, failovers=episodes.cluster.failovers)
        losses = find_losses(history.readings, history.routes, bound, _list_unreadable_vhosts(snapshot))
        _count_queue_losses(snapshot, history, losses, episodes)
        _count_unexplained_losses(state, losses, episodes)
    ongoing = _count_heavy_losses(context, episodes)
    # A gap in the readings doesn't show that a loss has stopped.
    if snapshot.at_ms - state.resumed_ms < _RESUMING_MS:
        ongoing.update(key for key in episodes.by_key if key[0] == BROKER or episodes.find_queue(key[0]))
    result, stopped = _report(snapshot, episodes, ongoing)
    kept = [one for one in episodes.by_key.values() if one.is_open or snapshot.at_ms - one.last_ms < DAY_MS]
    kept.sort(key=lambda one: (not one.is_open, -one.last_ms))
    state.episodes = kept[: len(result.findings) + _MOST_ENDED_EPISODES]
    result.findings += list_follow_ups(context, state.episodes, stopped)
    result.state = state
    return result


def _list_unreadable_vhosts(snapshot: LatestSnapshot) -> set[str]:
    vhosts = snapshot.table(Kind.VHOST).objects
    return {one.name for one in vhosts if decode_object_detail(one.detail, VhostDetail).readable is False}


def _count_heavy_losses(context: Context, episodes: _Episodes) -> set[tuple[int, Reason]]:
    """Add the queues that are constantly full or in a lossy failure state, and return their episodes' keys."""
    at_ms = context.snapshot.at_ms
    ongoing = set()
    analysis = analyze_snapshot(context.snapshot)
    for slot in analysis.list_queues(Step.MESSAGE_LOSS):
        episode = episodes.get(slot, Reason.MAXLEN)
        episode.add_rate(analysis.lost[slot], at_ms - max(_FULL_MS, 2 * context.snapshot.cadence_ms), at_ms)
        ongoing.add((slot, Reason.MAXLEN))
    for slot, failure in analysis.failures.items():
        if failure.loss is None:
            continue
        reason, count = failure.loss
        # The failure state only estimates why consumers' messages are lost.
        alike = (reason,) if reason is Reason.EXPIRED else (reason, Reason.REJECTED, Reason.DELIVERY_LIMIT)
        episode = episodes.get(slot, next((one for one in alike if episodes.is_any_open([slot], one)), reason))
        span_s = failure.outcomes.span_s
        is_new = not episode.is_open
        # The failure state is no evidence while its readings include a failover.
        if (is_new or episode.is_routine) and at_ms - 1000 * span_s < episodes.cluster.settled_ms:
            continue
        # A failure state outlasts the failures, so its count is used only if there is no other.
        if count > 0 and (is_new or at_ms - episode.last_ms > 1000 * span_s + _FAILING_MS):
            episode.add_rate(count / span_s, at_ms - round(1000 * span_s), at_ms)
        if is_new:
            episode.since_ms = max(episode.since_ms, at_ms - _FAILING_MS)
        episode.is_heavy = True
        ongoing.add((slot, episode.reason))
    if analysis.failed & {Step.MESSAGE_LOSS, Step.FAILING} or has_part_failed(FAILURES_PART, context.broker.pk):
        ongoing.update(key for key, episode in episodes.by_key.items() if episode.is_heavy)
    return ongoing


def _count_queue_losses(snapshot: LatestSnapshot, history: ExitHistory, losses: Losses, episodes: _Episodes) -> None:
    get_changes = cache(lambda: _load_recent_changes(snapshot))
    for (slot, reason), loss in losses.by_queue.items():
        if queue := history.routes.queues.get(slot):
            episode = episodes.get(slot, reason)
            exchange = history.routes.get_settings(slot).exchange
            keys = [("queue", queue.name), ("policy", "") if exchange is None else ("exchange", exchange)]
            # The queue's settings are the current ones, but the readings can be older.
            episode.add_loss(loss, max(get_changes().get((queue.vhost, *key), 0) for key in keys))


def _load_recent_changes(snapshot: LatestSnapshot) -> dict[tuple[str, str, str], int]:
    """Return when a dead-letter route may have been removed or Warren purged a queue, by vhost, kind and name."""
    rows = AffectedObject.objects.filter(broker_id=snapshot.broker_id, at_ms__gt=snapshot.at_ms - KEEP_MS).filter(
        Q(kind="exchange", action__endswith=".delete")
        | Q(kind="policy", before__definition__has_key="dead-letter-exchange")
        | Q(action__in=("queue.purge", "queue.delete"), entry__isnull=False)
    )
    changes = {}
    for vhost, kind, name, at_ms, since_ms in rows.order_by("at_ms").values_list(
        "vhost", "kind", "name", "at_ms", "change__since_ms"
    ):
        # A purge takes a while to reach the readings.
        late_ms = max(30_000, 6 * snapshot.cadence_ms) if kind == "queue" else 0
        changes[vhost, kind, "" if kind == "policy" else name] = (since_ms or at_ms) + late_ms
    return changes


def _count_unexplained_losses(state: State, losses: Losses, episodes: _Episodes) -> None:
    state.settled_ms |= dict.fromkeys(losses.explained, state.at_ms)
    for counter, loss in losses.unexplained.items():
        is_due = loss.times_s <= min(state.at_ms / 1000 - _ATTRIBUTION_S, loss.times_s[-3])
        # These reasons leave a trace on the queue, so a single candidate is evidence.
        only = episodes.find_queue(loss.candidates[0]) if len(loss.candidates) == 1 else None
        is_known = only is not None and get_exit_settings(only).loses_dead_letters
        is_traced = is_known and loss.reason in {Reason.DELIVERY_LIMIT, Reason.MAXLEN}
        if not is_traced and episodes.is_any_open(loss.candidates, loss.reason):
            state.settled_ms[counter] = state.at_ms
        elif is_due.any():
            due = replace(loss, times_s=loss.times_s[is_due], totals=loss.totals[is_due])
            episode = episodes.get(loss.candidates[0] if is_traced else BROKER, loss.reason)
            settled_ms = state.settled_ms.get(counter, 0)
            episode.add_loss(due, settled_ms)
            state.settled_ms[counter] = max(settled_ms, round(1000 * float(due.times_s[-1])))


def _report(
    snapshot: LatestSnapshot, episodes: _Episodes, ongoing: set[tuple[int, Reason]]
) -> tuple[Result, list[Episode]]:
    """Return the open episodes' findings, and the episodes whose loss has just stopped."""
    result = Result()
    stopped = []
    for key, episode in episodes.by_key.items():
        if not episode.is_open:
            continue
        episode.is_routine = episode.is_routine and _is_routine_expiry(snapshot, episodes, episode)
        if episode.is_routine:
            episode.routine_ms = snapshot.at_ms
        if key not in ongoing and (ending := _find_ending(snapshot, episodes, episode)):
            episode.is_open = False
            if ending != _MOVED:
                stopped.append(episode)
            identity = text.identify_episode(snapshot.broker_id, episode)
            result.endings[identity] = f"{ending} {text.describe_total(episode)}."
        elif episode.slot == BROKER:
            candidates = list(filter(None, map(episodes.find_queue, episode.candidates)))
            finding = text.build_broker_finding(snapshot.broker_id, episode, candidates)
            result.findings.append(text.lower_if_routine(finding, episode))
        elif queue := episodes.find_queue(episode.slot):
            result.findings.append(text.lower_if_routine(text.build_queue_finding(snapshot, episode, queue), episode))
    return result, stopped


def _is_routine_expiry(snapshot: LatestSnapshot, episodes: _Episodes, episode: Episode) -> bool:
    """Return whether few messages expire, briefly or as they did before, or no consumer should get them."""
    queue = episodes.find_queue(episode.slot)
    is_brief = episode.is_brief(episodes.cluster.settled_ms)
    if queue is None:
        candidates = map(get_exit_settings, filter(None, map(episodes.find_queue, episode.candidates)))
        has_dead_letters = any(own.detail.is_dead_letter_queue and own.ttl_s < math.inf for own in candidates)
        return is_brief and not has_dead_letters and not episode.is_fast
    own = get_exit_settings(queue)
    if own.exchange is not None or own.detail.all_source_queues.count or own.detail.is_dead_letter_queue:
        return False
    work = get_queue_work(snapshot, queue.slot)
    table = snapshot.table(Kind.QUEUE)
    is_away = table.get_value(queue.slot, "consumers") == 0
    is_original = episode.since_ms - queue.first_seen_ms < _FROM_THE_START_MS
    # Such a queue may have been losing messages, or have lost its consumer, before Warren saw it.
    is_standing = is_original and is_new_broker(snapshot, snapshot.at_ms)
    is_standing = is_standing and queue.first_seen_ms <= find_first_listing_ms(snapshot.broker_id)
    if is_away and work.pattern is WorkPattern.INTERMITTENT:
        return True
    if is_away and not (own.detail.last_clients or work.worked_ms):
        return not (is_standing and episode.is_fast)
    if episode.is_fast or episode.is_repeat:
        return not episode.is_fast
    is_stalled = table.get_value(queue.slot, "consumer_state") == ConsumerState.STALLED
    is_overdue = snapshot.at_ms - (work.worked_ms or 0) > 1000 * GRACE_S
    is_outage = is_overdue and (is_stalled or (is_away and work.pattern is not WorkPattern.BATCH))
    is_usual = is_original and not is_standing and not episode.is_heavy
    return not is_outage and (is_brief or is_usual)


def _find_ending(snapshot: LatestSnapshot, episodes: _Episodes, episode: Episode) -> str:
    """Return what ended an episode, or "" if it continues."""
    # A loss is confirmed some readings after it happened.
    quiet_ms = (
        snapshot.at_ms
        - max(episode.last_ms, episodes.cluster.settled_ms)
        - (0 if episode.is_heavy else 6 * snapshot.cadence_ms)
    )
    if episode.slot == BROKER:
        if episodes.is_any_open(episode.candidates, episode.reason):
            return _MOVED
        quiet_ms -= 1000 * _ATTRIBUTION_S
    elif (queue := episodes.find_queue(episode.slot)) is None:
        return "The queue was deleted."
    elif math.isnan(ready := snapshot.table(Kind.QUEUE).get_value(episode.slot, "ready")):
        return ""
    elif episode.reason is Reason.MAXLEN and ready >= get_exit_settings(queue).max_length:
        # Publishers may only be pausing, or blocked by an alarm.
        is_over = quiet_ms > max(episode.hold_ms, KEEP_MS)
        return "The loss has stopped, but the queue is still full." if is_over else ""
    elif (
        get_exit_settings(queue).detail.dead_letters_to
        and episode.reason not in {Reason.MAXLEN, *get_exit_settings(queue).cycle_reasons}
        and quiet_ms > _FAILING_MS
    ):
        return "The queue now has a dead-letter route."
    return "The loss has stopped." if quiet_ms > episode.hold_ms else ""


DETECTOR = Detector(name="discards", label="Message loss check", detect=detect_discards)
