"""Reports messages that disappear at once: in a purge, in a restart, or with their queue, vhost or broker."""

from collections.abc import Iterator, Sequence
from functools import cache, partial

import msgspec
import numpy as np

from brokers.core.clock import DAY_MS, MINUTE_MS
from brokers.detection.detector import Context, Detector, Result
from brokers.detection.detectors.disappearances.events import Cause, Event, build_finding, merge_events
from brokers.detection.detectors.disappearances.routine import skip_routine_events
from brokers.messages.ledger.removals import count_amqp10_removals
from brokers.messages.reading.delivery_limit.interrupted_reads import count_rescued_messages
from brokers.metrics.counters.statistics_interval import BEAT_MS
from brokers.metrics.exits.drops import Drop, DropJudge, find_drops, get_margin_ms
from brokers.metrics.exits.frames import load_frames
from brokers.metrics.exits.routes import ExitSettings, get_exit_settings
from brokers.metrics.series.latest_snapshot import LatestSnapshot
from brokers.metrics.series.metrics import Kind
from brokers.polling.fetching.capability_cache import decode_capabilities
from brokers.polling.models import PollState
from brokers.registry.models import BrokerObject
from brokers.registry.slots import BATCH, KnownObject
from brokers.status.details import get_queue_traits
from brokers.status.loss_evidence import ClusterHistory
from brokers.timeline.lost_messages import record_lost_messages
from brokers.timeline.own_changes import OwnChanges

_FIELDS = ("slot", "vhost", "name", "detail", "first_seen_ms", "gone_ms")
# Each run compares all polls since the last one.
_EVERY_MS = 14_000
_MOST_EVENTS = 200
# How long a queue that is down or hidden is waited for.
_FOLLOW_MS = 7 * DAY_MS


class Restart(msgspec.Struct):
    """The last poll before a node's restart, and the first one after it."""

    seen_ms: int
    noticed_ms: int


class State(msgspec.Struct):
    url: str = ""
    # Polls up to this time have been compared, or belong to another URL.
    at_ms: int = 0
    url_since_ms: int = 0
    drops: list[Drop] = []
    restart: Restart | None = None
    events: list[Event] = []
    # RabbitMQ generates this ID with a new database, and never imports it. Only Prometheus reports it.
    cluster_id: str = ""
    cluster_id_since_ms: int = 0
    is_cluster_id_current: bool = False

    def has_same_database(self, since_ms: int) -> bool:
        return self.is_cluster_id_current and self.cluster_id_since_ms <= since_ms


def detect_disappearances(context: Context) -> Result:
    snapshot = context.snapshot
    state = context.load_state(State)
    url = context.broker.management_url
    if state.url != url or state.at_ms > snapshot.at_ms:
        state = State(url, snapshot.at_ms, snapshot.at_ms + bool(state.url), events=state.events)
    margin_ms = get_margin_ms(snapshot)
    _follow_cluster_id(snapshot, state)
    cluster = ClusterHistory(snapshot)
    _follow_drops(snapshot, cluster, state, margin_ms)
    found = dict(_judge_drops(context, cluster, state, margin_ms))
    _attribute_to_wipe(context, state, list(found.values()))
    _add_to_timeline(context, list(found.values()))
    recent = [event for event in state.events if context.now_ms - event.found_ms < DAY_MS]
    new = skip_routine_events(snapshot.broker_id, found, recent) + _find_wipe(context, cluster, state)
    if not new and not found and len(recent) == len(context.previous):
        return Result(list(context.previous), state=state, every_ms=_EVERY_MS)
    state.events = merge_events(recent, new)[:_MOST_EVENTS]
    return Result([build_finding(snapshot.broker_id, event) for event in state.events], state=state, every_ms=_EVERY_MS)


def _follow_cluster_id(snapshot: LatestSnapshot, state: State) -> None:
    stored = PollState.objects.filter(broker_id=snapshot.broker_id).values_list("capabilities", flat=True).first()
    cached = decode_capabilities(stored or b"")
    # The cache keeps the last ID while no endpoint responds.
    cluster_id = cached.cluster_id if cached and cached.prometheus and not cached.misses else ""
    state.is_cluster_id_current = bool(cluster_id)
    if cluster_id and cluster_id != state.cluster_id:
        state.cluster_id = cluster_id
        state.cluster_id_since_ms = snapshot.at_ms


def _follow_drops(snapshot: LatestSnapshot, cluster: ClusterHistory, state: State, margin_ms: int) -> None:
    uptimes_s = snapshot.table(Kind.NODE).get_metric_values("uptime")
    started_ms = snapshot.at_ms - 1000 * float(np.fmin.reduce(uptimes_s, initial=np.inf))
    if state.restart is None and started_ms > state.at_ms - BEAT_MS and state.at_ms > state.url_since_ms:
        state.restart = Restart(state.at_ms, snapshot.at_ms)
    frames = [frame for frame in load_frames(snapshot, state.at_ms) if frame.at_ms >= state.url_since_ms]
    drops = {drop.slot: drop for drop in state.drops if snapshot.at_ms - drop.noticed_ms < _FOLLOW_MS}
    for index in range(1, len(frames)):
        if frames[index].at_ms > state.at_ms:
            is_restart = started_ms > frames[index - 1].at_ms - margin_ms
            failover_ms = cluster.find_failover_ms(frames[index - 1].at_ms)
            for drop in find_drops(
                frames[: index + 1], snapshot, margin_ms, is_restart=is_restart, failover_ms=failover_ms
            ):
                if drop.slot not in drops or drop.depth > drops[drop.slot].depth:
                    drops[drop.slot] = drop
    table = snapshot.table(Kind.QUEUE)
    for drop in drops.values():
        drop.is_restart |= started_ms > drop.seen_ms - margin_ms
        row = table.find_row(drop.slot)
        # A queue without a majority can report a depth of 0.
        is_running = row is not None and not get_queue_traits(table.objects[row]).broken
        is_reported = is_running and table.get_value(drop.slot, "ready") >= 0
        drop.back_ms = (drop.back_ms or snapshot.at_ms) if is_reported else None
    state.drops = list(drops.values())
    state.at_ms = snapshot.at_ms


def _judge_drops(
    context: Context, cluster: ClusterHistory, state: State, margin_ms: int
) -> Iterator[tuple[KnownObject, Event]]:
    """Yield an event for each drop that a healthy cluster confirms, and keep only the undecided drops."""
    snapshot = context.snapshot
    get_own_changes = cache(lambda since_ms: OwnChanges(context.broker, since_ms))
    judge = DropJudge(snapshot, margin_ms, partial(_load_rival_settings, context))
    due = [drop for drop in state.drops if judge.is_settled(drop)]
    state.drops = [drop for drop in state.drops if not judge.is_settled(drop)]
    # The queues that come back from a restart show whether the missing ones were wiped.
    is_recovering = any(drop.is_restart and drop.back_ms for drop in state.drops)
    consumed = judge.find_consumed(due)
    due = [drop for drop in due if drop.slot not in consumed]
    queues = _load_queues(snapshot, [drop.slot for drop in due])
    get_slots = cache(lambda: {(one.vhost, one.name): one.slot for one in snapshot.table(Kind.QUEUE).objects})
    for drop in due:
        queue = queues.get(drop.slot)
        if queue is None or not _is_followed(queue):
            continue
        own = get_exit_settings(queue)
        needs_count = not drop.missing or judge.has_returned(drop)
        if drop.back_ms is not None and needs_count and not judge.count_emptied(drop, own):
            continue
        if drop.accounted is None:
            targets = (get_slots().get((queue.vhost, name)) for name in own.detail.dead_letters_to)
            drop.accounted = judge.count_accounted(drop, own, [slot for slot in targets if slot is not None])
        is_gone = drop.back_ms is None and snapshot.at_ms - (queue.gone_ms or snapshot.at_ms) >= margin_ms
        survivors = _list_nodes_up_since(snapshot, drop.seen_ms - margin_ms) & {own.detail.node, *own.detail.members}
        drop.has_survivor |= bool(survivors and (is_gone or drop.back_ms))
        drop.missing = judge.count_emptied(drop, own) if drop.back_ms and needs_count else drop.missing
        if drop.back_ms is not None and cluster.is_healthy:
            messages = drop.missing
        elif queue.gone_ms and is_gone and cluster.confirms_deletions and not is_recovering:
            messages = judge.count_deleted(drop, own, queue.gone_ms)
        else:
            state.drops.append(drop)
            continue
        since_ms = drop.seen_ms - 3 * margin_ms
        if (
            not messages
            or count_amqp10_removals(context.broker.pk, queue.vhost, queue.name, since_ms) >= messages
            or get_own_changes(since_ms).has_emptied(queue.vhost, queue.name)
            or (drop.back_ms is not None and _were_rescued(context, queue, messages, since_ms))
        ):
            continue
        cause = _find_cause(snapshot, drop, queue, own)
        if cause is Cause.WIPED and state.has_same_database(drop.seen_ms):
            cause = Cause.RESTART
        if cause is not Cause.VHOST_DELETED or _can_list_all_vhosts(snapshot.broker_id):
            listed = [(messages, queue.vhost, queue.name)]
            event = Event(cause, "queue", queue.vhost, queue.name, drop.seen_ms, context.now_ms, messages, listed)
            event.is_inferred = not is_gone
            event.is_contested = drop.is_contested
            yield queue, event


def _load_rival_settings(context: Context, slots: Sequence[int], since_ms: int) -> dict[int, ExitSettings]:
    if not slots:
        return {}
    own_changes = OwnChanges(context.broker, since_ms - MINUTE_MS)
    queues = _load_queues(context.snapshot, slots).values()
    return {one.slot: get_exit_settings(one) for one in queues if not own_changes.has_emptied(one.vhost, one.name)}


def _is_followed(queue: KnownObject) -> bool:
    own = get_exit_settings(queue)
    # A persistent MQTT session is meant to expire, but its messages belong in the timeline.
    is_session = queue.name.startswith("mqtt-subscription-") and not own.detail.exclusive
    # A queue whose definition was never read may have been temporary.
    return own.detail.type is not None and (is_session or not own.is_temporary)


def _were_rescued(context: Context, queue: KnownObject, messages: int, since_ms: int) -> bool:
    rescued = count_rescued_messages(context.broker, queue.vhost, queue.name, since_ms)
    return rescued is None or rescued >= messages


def _add_to_timeline(context: Context, events: Sequence[Event]) -> None:
    groups: dict[tuple[str, bool], list[Event]] = {}
    for event in events:
        groups.setdefault((event.vhost, event.is_inferred), []).append(event)
    for (vhost, is_inferred), group in groups.items():
        # A queue that a restart emptied was neither purged nor deleted.
        counts = {event.name: event.messages for event in group if event.cause is not Cause.RESTART}
        since_ms = min(event.since_ms for event in group)
        record_lost_messages(context.broker, vhost, counts, since_ms, context.now_ms, is_purge=is_inferred)


def _load_queues(snapshot: LatestSnapshot, slots: Sequence[int]) -> dict[int, KnownObject]:
    table = snapshot.table(Kind.QUEUE)
    queues = {slot: table.objects[row] for slot in slots if (row := table.find_row(slot)) is not None}
    absent = [slot for slot in slots if slot not in queues]
    for start in range(0, len(absent), BATCH):
        queues |= {one.slot: one for one in _select_queues(snapshot.broker_id, slot__in=absent[start : start + BATCH])}
    return queues


def _select_queues(broker_id: int, **filters: object) -> Iterator[KnownObject]:
    rows = BrokerObject.objects.filter(broker_id=broker_id, kind=Kind.QUEUE, **filters)
    for slot, vhost, name, detail, first_seen_ms, gone_ms in rows.values_list(*_FIELDS):
        yield KnownObject(slot, vhost, name, bytes(detail), first_seen_ms, gone_ms)


def _list_nodes_up_since(snapshot: LatestSnapshot, since_ms: int) -> set[str]:
    nodes = snapshot.table(Kind.NODE)
    started_ms = snapshot.at_ms - 1000 * nodes.get_metric_values("uptime")
    return {nodes.objects[row].name for row in np.flatnonzero(started_ms <= since_ms).tolist()}


def _is_lost_in_restart(snapshot: LatestSnapshot, drop: Drop, own: ExitSettings) -> bool:
    nodes = {node.name for node in snapshot.table(Kind.NODE).objects if node.gone_ms is None}
    has_node_left = bool(nodes) and own.detail.node not in {None, *nodes}
    # A transient queue that is back may have moved away from the node that lost its messages.
    may_have_moved = not own.detail.durable and drop.back_ms is not None
    return (drop.is_restart or has_node_left) and (may_have_moved or not drop.has_survivor)


def _find_cause(snapshot: LatestSnapshot, drop: Drop, queue: KnownObject, own: ExitSettings) -> Cause:
    if _is_lost_in_restart(snapshot, drop, own):
        if own.can_expire or not own.detail.durable:
            return Cause.RESTART
        if drop.back_ms is None:
            return Cause.GONE_AFTER_RESTART
        return Cause.WIPED if own.detail.type == "quorum" else Cause.RESTART
    if drop.back_ms is not None:
        return Cause.REDECLARED if drop.is_reset and not drop.is_restart else Cause.PURGED
    if not any(vhost.name == queue.vhost and vhost.gone_ms is None for vhost in snapshot.table(Kind.VHOST).objects):
        return Cause.VHOST_DELETED
    return Cause.EXPIRED if own.can_expire else Cause.DELETED


def _can_list_all_vhosts(broker_id: int) -> bool:
    """Return whether Warren has the `monitoring` tag. Without it, a vhost is also hidden by a lost permission."""
    return not PollState.objects.filter(broker_id=broker_id, definitions_error__contains="report its nodes").exists()


def _find_wipe(context: Context, cluster: ClusterHistory, state: State) -> list[Event]:
    """Return an event if most durable queues are gone after a restart, even if they were empty."""
    restart = state.restart
    snapshot = context.snapshot
    if restart is None or snapshot.at_ms - restart.noticed_ms < MINUTE_MS:
        return []
    # A node that stayed up rules out a wipe. By the end of a rolling restart, there would be no such node.
    if not cluster.confirms_deletions and not _list_nodes_up_since(snapshot, restart.seen_ms - BEAT_MS):
        return []
    state.restart = None
    if not _looks_wiped(context, state, restart.seen_ms):
        return []
    since_ms = next(
        (one.since_ms for one in state.events if one.kind == "broker" and one.found_ms > restart.seen_ms),
        restart.seen_ms,
    )
    event = Event(Cause.WIPED, "broker", "", "", since_ms, context.now_ms, 0, [], 0)
    return [event] if _can_list_all_vhosts(snapshot.broker_id) else []


def _attribute_to_wipe(context: Context, state: State, new: Sequence[Event]) -> None:
    """A queue that is gone after a restart may have been deleted. Only other queues can show a wipe."""
    gone = [event for event in new if event.cause is Cause.GONE_AFTER_RESTART]
    if not gone:
        return
    seen_ms = min(event.since_ms for event in gone)
    is_known = any(event.cause is Cause.WIPED and event.found_ms > seen_ms for event in (*state.events, *new))
    if is_known or _looks_wiped(context, state, seen_ms):
        for event in gone:
            event.cause = Cause.WIPED


def _looks_wiped(context: Context, state: State, seen_ms: int) -> bool:
    """Return whether all nodes have restarted since `seen_ms`, and most durable queues are gone."""
    snapshot = context.snapshot
    # Every node has all definitions.
    if state.has_same_database(seen_ms) or _list_nodes_up_since(snapshot, seen_ms - BEAT_MS):
        return False
    own_changes = OwnChanges(context.broker, seen_ms - 5 * MINUTE_MS)
    gone = sum(
        _is_durable(queue) and not own_changes.has_emptied(queue.vhost, queue.name)
        for queue in _select_queues(snapshot.broker_id, gone_ms__gt=seen_ms)
    )
    return gone > max(1, sum(map(_is_durable, snapshot.table(Kind.QUEUE).objects)))


def _is_durable(queue: KnownObject) -> bool:
    own = get_exit_settings(queue)
    return bool(own.detail.durable) and not own.is_temporary


DETECTOR = Detector(name="disappearances", label="Deletion and purge check", detect=detect_disappearances)
