"""Reports consumer timeouts, from the broker's log if Warren listens to it, and otherwise from a queue's history."""

from collections.abc import Sequence
from typing import Final, NamedTuple

import msgspec
import numpy as np

from brokers.access.usage.models import Observation
from brokers.access.usage.operations import UsageOperation
from brokers.core.clock import HOUR_MS, MINUTE_MS
from brokers.core.severity import Severity
from brokers.core.text import formats
from brokers.core.text.wording import format_quantity
from brokers.detection.background import EVERY_MINUTE_MS
from brokers.detection.clients.reading import (
    get_api,
    is_large,
    load_definitions,
    load_release,
    quote_names,
    report_failed_request,
)
from brokers.detection.clients.requeues import METRICS, RETURNED_SHARE, Requeue, find_requeue
from brokers.detection.detector import Context, Detector, Result, Schedule
from brokers.findings.finding import Finding
from brokers.findings.models import Source
from brokers.metrics.series.latest_snapshot import LatestSnapshot
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.read import read_series
from brokers.rabbitmq.errors import NotFoundError
from brokers.rabbitmq.policies.policy import get_effective_value
from brokers.registry.details import decode_queue_detail
from brokers.registry.models import Broker
from brokers.registry.slots import KnownObject
from brokers.timeline.compare import CONSUMER_EXITED, CONSUMER_TIMEOUT
from brokers.timeline.recorder import record_requeue
from brokers.timeline.state import State, Subscriber

_DEFAULT_TIMEOUT_MS: Final = 30 * MINUTE_MS
# From this release, only quorum queues enforce a timeout. They do so on time, and log nothing.
_QUORUM_ONLY: Final = (4, 3)
# Histories read in one run.
_MAX_EXAMINED: Final = 10
# On a large broker, some queue always has a stray redelivery, and reading its history is expensive.
_MIN_REDELIVERED_IF_LARGE: Final = 4
_MARGIN_MS: Final = 4 * MINUTE_MS
# Reports of a timeout that are this close are about the same timeout.
_SAME_MS: Final = 45_000
_ADVICE: Final = (
    "Restart the consumer if it has stopped or hangs. If long or scheduled tasks are expected, raise the timeout with "
    "a consumer-timeout policy (RabbitMQ 3.12 or later) or the broker's consumer_timeout setting. Prefetched messages "
    "also time out, so a lower prefetch count can help. Requeued messages may be processed twice."
)


class _Holding(NamedTuple):
    """The metrics of a queue that has had unacked messages in every run after `since_ms`."""

    since_ms: int
    unacked: float
    ready: float
    consumers: float
    redelivered: float


class _Timeout(msgspec.Struct):
    at_ms: int
    timeout_ms: int
    detail: str
    is_logged: bool
    messages: int | None = None


class _State(msgspec.Struct):
    """All dictionaries are keyed by queue ID."""

    polled_ms: int = 0
    holding: dict[int, _Holding] = {}
    # Queues that may have had a requeue, with the metrics and time of the last run before the requeue. They are
    # examined one run later, when all of their metrics have caught up.
    suspects: dict[int, tuple[_Holding, int]] = {}
    requeues: dict[int, Requeue] = {}
    timeouts: dict[int, _Timeout] = {}


def find_consumer_timeouts(context: Context) -> Result:
    """Return a problem for each queue with a recent consumer timeout, and add new timeouts to the timeline."""
    broker = context.broker
    now_ms = context.now_ms
    snapshot = context.snapshot
    state = context.load_state(_State)
    result = Result(state=state, every_ms=EVERY_MINUTE_MS if is_large(snapshot) else None)
    if snapshot.at_ms > state.polled_ms:
        state.suspects = {slot: one for slot, one in state.suspects.items() if _is_confirmed(snapshot, slot, one[0])}
        _find_new_timeouts(broker, snapshot, state, result)
        _update_suspects(snapshot, state)
    table = snapshot.table(Kind.QUEUE)
    state.requeues = {slot: one for slot, one in state.requeues.items() if now_ms - one.at_ms < HOUR_MS}
    for slot, timeout in list(state.timeouts.items()):
        row, age_ms = table.find_row(slot), now_ms - timeout.at_ms
        # The problem lasts until the messages would have timed out again, unless they were evidently processed.
        is_empty = table.get_value(slot, "unacked") + table.get_value(slot, "ready") == 0
        is_abandoned = table.get_value(slot, "consumers") == 0 and not is_empty
        if row is None or (age_ms > _MARGIN_MS + (MINUTE_MS if is_empty else timeout.timeout_ms) and not is_abandoned):
            del state.timeouts[slot]
        else:
            result.findings.append(_build_finding(table.objects[row], timeout))
    return result


def _update_suspects(snapshot: LatestSnapshot, state: _State) -> None:
    table = snapshot.table(Kind.QUEUE)
    gauges = [table.get_metric_values(name) for name in ("unacked", "ready", "consumers")]
    rows = np.flatnonzero((gauges[0] > 0) | np.isin(table.slots, list(state.holding)))
    values = np.column_stack([*gauges, snapshot.get_last_counter_values(Kind.QUEUE, "redelivered")])[rows]
    holding, state.suspects = {}, {}
    for slot, (unacked, ready, consumers, redelivered) in zip(table.slots[rows].tolist(), values.tolist(), strict=True):
        since_ms = state.polled_ms
        if before := state.holding.get(slot):
            since_ms = snapshot.at_ms
            share = RETURNED_SHARE * before.unacked / max(1, before.consumers)
            is_released = unacked == 0 and ready - before.ready >= share
            has_left = consumers < before.consumers or is_released
            if not has_left and not redelivered - before.redelivered >= share:
                since_ms = before.since_ms
            # A queue with constant redeliveries never holds its messages for a whole run.
            elif has_left or before.since_ms < state.polled_ms:
                state.suspects[slot] = before, state.polled_ms
        if unacked > 0:
            holding[slot] = _Holding(since_ms, unacked, ready, consumers, redelivered)
    state.holding, state.polled_ms = holding, snapshot.at_ms


def _is_confirmed(snapshot: LatestSnapshot, slot: int, before: _Holding) -> bool:
    """Return whether a suspect has lost a consumer, or has redelivered the messages."""
    table = snapshot.table(Kind.QUEUE)
    if (row := table.find_row(slot)) is None:
        return False
    redelivered = float(snapshot.get_last_counter_values(Kind.QUEUE, "redelivered")[row]) - before.redelivered
    least = _MIN_REDELIVERED_IF_LARGE if is_large(snapshot) else 1
    return table.get_value(slot, "consumers") < before.consumers or redelivered >= least


def _find_new_timeouts(broker: Broker, snapshot: LatestSnapshot, state: _State, result: Result) -> None:
    rows = Observation.objects.filter(broker=broker, operation=UsageOperation.TIMED_OUT)
    logged = list(rows.filter(last_ms__gte=snapshot.at_ms - _MARGIN_MS))
    if not logged and not state.suspects:
        return
    table, definitions = snapshot.table(Kind.QUEUE), load_definitions(broker)
    named = {(entry.vhost, entry.name): entry for entry in logged if entry.name}
    for queue in table.objects if named else ():
        if entry := named.get((queue.vhost, queue.name)):
            _record_timeout(broker, state, queue, _describe_logged(entry, _get_subscribers(definitions, queue)))
    for slot in sorted(state.suspects, key=state.suspects.__getitem__)[:_MAX_EXAMINED]:
        if (row := table.find_row(slot)) is not None:
            queue = table.objects[row]
            with report_failed_request(result):
                if timeout := _examine(broker, snapshot, state, queue, _get_subscribers(definitions, queue), logged):
                    _record_timeout(broker, state, queue, timeout)


def _examine(
    broker: Broker,
    snapshot: LatestSnapshot,
    state: _State,
    queue: KnownObject,
    subscribers: Sequence[Subscriber],
    logged: Sequence[Observation],
) -> _Timeout | None:
    detail, is_exact = decode_queue_detail(queue.detail), load_release(broker) >= _QUORUM_ONLY
    if is_exact and detail.type != "quorum":
        return None
    setting = get_effective_value("consumer-timeout", detail.arguments, detail.effective_policy, detail.type)
    is_set = isinstance(setting, int) and load_release(broker) >= (3, 12)
    known_ms = setting if is_set else min((one.timeout_ms for one in subscribers if one.timeout_ms), default=0)
    timeout_ms, ((since_ms, *_), after_ms) = known_ms or _DEFAULT_TIMEOUT_MS, state.suspects[queue.slot]
    if after_ms - since_ms + _MARGIN_MS < known_ms and not logged:
        return None
    start_ms = max(since_ms, after_ms - timeout_ms) - _MARGIN_MS
    series = read_series(broker.pk, Kind.QUEUE, [queue.slot], METRICS, start_ms, snapshot.at_ms, step_ms=1_000)
    earlier = state.requeues.get(queue.slot)
    requeue = find_requeue(series.times_ms, series.values, after_ms - snapshot.cadence_ms)
    if requeue is None:
        return None
    state.requeues[queue.slot] = requeue
    if timeout := _find_logged(logged, queue.vhost, subscribers, requeue.at_ms):
        return timeout
    if requeue.matches_timeout(timeout_ms, is_exact=is_exact):
        evidence = f"at the consumer timeout of {_format_ms(timeout_ms)}"
    elif known_ms or not requeue.held_ms or requeue.held_ms[0] + requeue.error_ms < MINUTE_MS:
        return None
    # Older releases don't report their timeout, so other evidence must rule out a restart of the consumer.
    elif earlier and requeue.repeats(earlier):
        timeout_ms = requeue.held_ms[0]
        evidence = f"after {_format_ms(timeout_ms)}, twice in a row, which is typical of a consumer timeout"
    elif requeue.is_abandoned and subscribers and _is_connected(broker, subscribers[0]):
        timeout_ms = requeue.held_ms[0]
        evidence = f"after {_format_ms(timeout_ms)}. The consumer is gone but still connected, as after a timeout"
    else:
        if requeue.is_abandoned:
            _record_exit(broker, queue, subscribers, requeue)
        return None
    messages = format_quantity(requeue.messages, "message")
    text = f"RabbitMQ requeued {messages} that {_name_consumer(subscribers)} had not acked {evidence}."
    return _Timeout(requeue.at_ms, timeout_ms, text, is_logged=False, messages=int(requeue.messages))


def _find_logged(
    logged: Sequence[Observation], vhost: str, subscribers: Sequence[Subscriber], at_ms: int
) -> _Timeout | None:
    for entry in logged:
        own = [one for one in subscribers if one.user == entry.user]
        if entry.vhost == vhost and own and entry.first_ms - _SAME_MS <= at_ms <= entry.last_ms + _SAME_MS:
            return msgspec.structs.replace(_describe_logged(entry, own), at_ms=at_ms)
    return None


def _record_exit(broker: Broker, queue: KnownObject, subscribers: Sequence[Subscriber], requeue: Requeue) -> None:
    """Record an exit that may have followed a timeout. It is only evidence, because a deploy looks the same."""
    detail = (
        f"RabbitMQ requeued {format_quantity(requeue.messages, 'message')} that {_name_consumer(subscribers)} had held "
        f"for up to {_format_ms(requeue.held_ms[0])}. Unless it was stopped, the consumer crashed or hit the consumer "
        "timeout, which this broker doesn’t report."
    )
    title = f"Consumer of {queue.name} exited with unacked messages"
    record_requeue(broker, queue, CONSUMER_EXITED, title, detail, requeue.at_ms)


def _get_subscribers(definitions: State, queue: KnownObject) -> Sequence[Subscriber]:
    consumers = definitions[queue.vhost].consumers if queue.vhost in definitions else None
    return consumers[queue.name].subscribers if consumers and queue.name in consumers else ()


def _is_connected(broker: Broker, subscriber: Subscriber) -> bool:
    try:
        return bool(subscriber.connection and get_api(broker).fetch_connection(subscriber.connection))
    except NotFoundError:
        return False


def _name_consumer(subscribers: Sequence[Subscriber]) -> str:
    names = sorted({one.client for one in subscribers} - {""})
    return f"one of its consumers (such as {quote_names(names)})" if names[1:] else quote_names(names) or "a consumer"


def _format_ms(duration_ms: int) -> str:
    return formats.format_duration(duration_ms / 1000)


def _describe_logged(entry: Observation, subscribers: Sequence[Subscriber]) -> _Timeout:
    timeout_ms = int(entry.detail)
    text = (
        f"RabbitMQ closed a channel and requeued its messages, because {_name_consumer(subscribers)} had not acked a "
        f"message within the consumer timeout of {_format_ms(timeout_ms)}."
    )
    return _Timeout(entry.last_ms, timeout_ms, text, is_logged=True)


def _get_title(timeout: _Timeout) -> str:
    return "Consumer timeout" if timeout.is_logged else "Probable consumer timeout"


def _record_timeout(broker: Broker, state: _State, queue: KnownObject, timeout: _Timeout) -> None:
    earlier = state.timeouts.get(queue.slot)
    if earlier is None or timeout.at_ms - earlier.at_ms > _SAME_MS:
        state.timeouts[queue.slot], title = timeout, f"{_get_title(timeout)} on {queue.name}"
        record_requeue(broker, queue, CONSUMER_TIMEOUT, title, timeout.detail, timeout.at_ms)


def _build_finding(queue: KnownObject, timeout: _Timeout) -> Finding:
    return Finding(
        code="consumer_timeout",
        kind="queue",
        vhost=queue.vhost,
        name=queue.name,
        severity=Severity.WARNING,
        title=_get_title(timeout),
        detail=timeout.detail,
        advice=_ADVICE,
        queues=((queue.vhost, queue.name),),
        messages=timeout.messages,
        # The timeout has already happened, so a longer wait would prove nothing.
        delay_ms=30_000,
        since_ms=timeout.at_ms,
    )


DETECTOR = Detector(
    name="timeouts",
    label="Consumer timeout check",
    detect=find_consumer_timeouts,
    schedule=Schedule.URGENT,
    source=Source.CLIENTS,
)
