"""Derives a broker's polling status from its poll results and the current time."""

from dataclasses import dataclass, replace
from enum import StrEnum

from brokers.polling import clock_reset
from brokers.polling.disk import REMEDY, get_disk_space
from brokers.polling.models import PollState
from brokers.polling.pacing.poll_schedule import compute_retry_delay_ms
from brokers.polling.snapshot.events import decode_polled_broker
from brokers.registry.models import Broker

# Data is late when it is older than this many intervals plus this many milliseconds of response time.
_LATE_INTERVALS, _LATE_MS = 1.5, 5000
# Number of consecutive failed polls after which a broker is unreachable.
UNREACHABLE_FAILURES = 2
# The `error_kind` of a poll that failed because of a bug in Warren.
INTERNAL_ERROR = "fault"
# The last metrics count as current for this many intervals, and for at least a minute.
_PAST_CADENCES, _PAST_MS = 6, 60_000


class Condition(StrEnum):
    NEW = "new"
    LIVE = "live"
    LATE = "late"
    UNREACHABLE = "unreachable"
    PAUSED = "paused"


@dataclass(frozen=True, slots=True)
class PollStatusInputs:
    """The inputs that determine a broker's polling status. Times are Unix milliseconds on Warren's clock."""

    name: str
    paused: bool
    cadence_ms: int
    created_ms: int
    last_tick_ms: int | None = None
    last_ok_ms: int | None = None
    failures: int = 0
    failing_since_ms: int | None = None
    claimed_until_ms: int = 0
    error_detail: str = ""
    error_remedy: str = ""
    error_kind: str = ""
    # The low disk space message. Empty if there is enough space.
    no_room: str = ""
    # Why the last successful poll returned no queues. Empty if it did.
    queues_error: str = ""


@dataclass(frozen=True, slots=True)
class BrokerState:
    """A broker's polling status and its explanation.

    - `since_ms`: when the status began, or None if the broker was never polled.
    - `reason`, `remedy`: what is wrong and how to fix it. Both are empty if there is no problem.
    - `collector_stopped`: True if polling stopped because of a problem in Warren, not in the broker.
    - `no_room`: True if Warren's disk is full.
    - `lacks_queues`: True if the broker responds, but its queues can't be read.
    """

    condition: Condition
    since_ms: int | None
    reason: str = ""
    remedy: str = ""
    collector_stopped: bool = False
    no_room: bool = False
    lacks_queues: bool = False


def is_data_late(at_ms: int, every_ms: int, now_ms: int) -> bool:
    """Return whether data collected at `at_ms` is overdue, given a poll interval of `every_ms`."""
    return now_ms - at_ms > _LATE_INTERVALS * every_ms + _LATE_MS


def determine_broker_state(facts: PollStatusInputs, now_ms: int) -> BrokerState:
    if facts.paused:
        return BrokerState(
            Condition.PAUSED,
            facts.last_tick_ms,
            f"Polling is paused for {facts.name}.",
            "Resume polling in Settings › Brokers.",
        )
    last_ms = facts.created_ms if facts.last_tick_ms is None else facts.last_tick_ms
    waited_ms = now_ms - last_ms
    retry = compute_retry_delay_ms(facts.cadence_ms, facts.failures, facts.error_kind)
    overdue = is_data_late(last_ms, retry, now_ms) and facts.claimed_until_ms <= now_ms
    full = overdue and bool(facts.no_room)
    stopped = (facts.no_room or _describe_stopped_collector(waited_ms)) if overdue else ""
    remedy = ""
    if overdue:
        remedy = REMEDY if full else "Check that the collector is running (“warren up” starts it) and read its log."
    if facts.last_tick_ms is None:
        return BrokerState(Condition.NEW, None, stopped or "Waiting for the first poll.", remedy, overdue, full)
    if facts.failures >= UNREACHABLE_FAILURES:
        return BrokerState(
            Condition.UNREACHABLE,
            facts.failing_since_ms,
            f"{stopped} Last error: {facts.error_detail}" if overdue else facts.error_detail,
            remedy or facts.error_remedy,
            overdue,
            full,
        )
    if overdue:
        return BrokerState(Condition.LATE, facts.last_tick_ms, stopped, remedy, True, full)
    if facts.failures:
        full = facts.error_kind == "storage"
        ours = full or facts.error_kind in {clock_reset.ERROR_KIND, INTERNAL_ERROR}
        return BrokerState(Condition.LATE, facts.failing_since_ms, facts.error_detail, facts.error_remedy, ours, full)
    if facts.last_ok_ms is not None and is_data_late(facts.last_ok_ms, facts.cadence_ms, now_ms):
        # The poll may be waiting for a worker, the CPU or the database. Only a failed request implicates the broker.
        waited = _format_duration(now_ms - facts.last_ok_ms)
        reason = f"No new data for {waited}. Warren or the broker may be overloaded."
        return BrokerState(Condition.LATE, facts.last_tick_ms, reason)
    return BrokerState(Condition.LIVE, facts.last_ok_ms, facts.queues_error, lacks_queues=bool(facts.queues_error))


def get_broker_state(broker: Broker, now_ms: int) -> BrokerState:
    """Return a broker's polling status. Load the broker with `select_related("poll_state")` to save a query."""
    inputs = replace(build_poll_status_inputs(broker), queues_error=_explain_missing_queues(broker))
    return determine_broker_state(inputs, now_ms)


def build_poll_status_inputs(broker: Broker) -> PollStatusInputs:
    """Read only the poll state's small columns, which leaves `queues_error` empty."""
    created_ms = int(broker.created_at.timestamp() * 1000)
    cadence_ms = broker.cadence_s * 1000
    try:
        poll = broker.poll_state
    except PollState.DoesNotExist:
        return PollStatusInputs(broker.name, broker.paused, cadence_ms, created_ms, no_room=get_disk_space().detail)
    return PollStatusInputs(
        name=broker.name,
        paused=broker.paused,
        cadence_ms=max(cadence_ms, poll.cadence_ms),
        created_ms=created_ms,
        last_tick_ms=poll.last_tick_ms,
        last_ok_ms=poll.last_ok_ms,
        failures=poll.failures,
        failing_since_ms=poll.failing_since_ms,
        claimed_until_ms=poll.claimed_until_ms,
        error_kind=poll.error_kind,
        error_detail=poll.error_detail,
        error_remedy=poll.error_remedy,
        no_room=get_disk_space().detail,
    )


def _explain_missing_queues(broker: Broker) -> str:
    if (poll := getattr(broker, "poll_state", None)) is None:
        return ""
    polled = decode_polled_broker(poll.facts)
    if polled is None or not polled.lacks_queues:
        return ""
    return f"Warren can't read the queue list. {poll.unknown.get('queue.ready', '')}".rstrip()


def _describe_stopped_collector(waited_ms: int) -> str:
    return f"No poll has finished for {_format_duration(waited_ms)}. The collector is stopped or overloaded."


def _format_duration(span_ms: int) -> str:
    seconds = max(0, span_ms) // 1000
    if seconds < 120:
        return f"{seconds} s"
    if seconds < 36_000:
        return f"{seconds // 60} min"
    return f"{seconds // 3600} h"


def is_data_expired(broker: Broker, at_ms: int, now_ms: int) -> bool:
    """Return whether metrics collected at `at_ms` are too old to be treated as current."""
    return now_ms - at_ms > max(_PAST_MS, _PAST_CADENCES * build_poll_status_inputs(broker).cadence_ms)
