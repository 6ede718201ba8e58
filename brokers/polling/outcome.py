"""Stores a poll's outcome (snapshot, poll state and events) in one transaction."""

from collections.abc import Iterable
from dataclasses import dataclass
from enum import StrEnum

import msgspec
import numpy as np
from django.db import transaction

from brokers.core import clock
from brokers.metrics.series import store
from brokers.metrics.series.metrics import Kind
from brokers.polling.claims import expedite_definitions_refresh, match_broker
from brokers.polling.fetching.capability_cache import (
    decode_capabilities,
    update_capabilities_after_failed_poll,
)
from brokers.polling.models import BrokerEvent, PollState
from brokers.polling.pacing.definitions_refresh import RefreshUrgency
from brokers.polling.pacing.plan_descriptions import get_metric_intervals
from brokers.polling.pacing.poll_schedule import compute_definitions_interval_ms, compute_retry_delay_ms
from brokers.polling.poll_context import ClaimLostError, PollContext
from brokers.polling.responses import costs
from brokers.polling.snapshot import counters, events
from brokers.polling.snapshot.build import BuiltSnapshot
from brokers.polling.snapshot.events import Event
from brokers.polling.snapshot.labels import get_label_cache
from brokers.rabbitmq.errors import ErrorKind
from brokers.registry.models import Broker

# The delay before the next poll after an immediate definitions refresh is requested.
AFTER_DEFINITIONS_MS = 2000
# The minimum time between definitions refreshes triggered by new objects.
DEFINITIONS_SOON_MS = 15_000
# Longer than any poll interval. Such a gap means that the broker was paused or Warren was stopped.
UNASKED_MS = 900_000
# A poll that is this late means that Warren was down. A restart or the retry of a slow broker takes less time.
DOWNTIME_MS = 120_000


class PollOutcome(StrEnum):
    STORED = "stored"
    FAILED = "failed"
    LOST = "lost"  # nothing was stored: the claim expired, or the broker was edited, paused or removed


@dataclass(frozen=True, slots=True)
class PollFailure:
    kind: str
    detail: str
    remedy: str = ""


def store_snapshot(poll: PollContext, built: BuiltSnapshot) -> int | None:
    """Store a successful poll and return its snapshot ID. If the claim was lost, store nothing and return None."""
    broker, state = poll.broker, poll.broker.poll_state
    before = events.decode_polled_broker(state.facts)
    happened = events.detect_reachability_events(
        broker.name, state.failures, 0, "", poll.began_ms - (state.failing_since_ms or poll.began_ms)
    ) + events.detect_broker_events(before, built.facts)
    cadence_ms = poll.effective_interval_ms
    # Only a snapshot with all counters can be the baseline for counter totals.
    counted = built.frame.complete and poll.counted
    # Pages show refreshed definitions from the next snapshot on.
    soon = {"next_due_ms": clock.now_ms() + AFTER_DEFINITIONS_MS} if poll.refresh is RefreshUrgency.AT_ONCE else {}
    channels = built.frame.table(Kind.BROKER).value(0, "channels")
    try:
        with transaction.atomic():
            _update_state_and_release_claim(
                poll,
                last_tick_ms=clock.now_ms(),
                last_ok_ms=built.frame.at_ms,
                failures=0,
                failing_since_ms=None,
                error_kind="",
                error_detail="",
                error_remedy="",
                facts=msgspec.json.encode(events.merge_broker_status(before, built.facts)),
                unknown=poll.unknown,
                cadence_ms=_get_adjusted_poll_interval_ms(poll),
                pace=msgspec.json.encode(poll.get_updated_fetch_times(channels)),
                **soon,
                **_get_capability_fields_to_save(poll),
            )
            row = store.save_snapshot(broker.id, built.frame, cadence_ms)
            based = (
                {"base_snapshot": row.id, "base_parts": counters.encode_raw_counters(built.parts)} if counted else {}
            )
            measured = poll.summarize_poll_costs(built, row.stored_ms - built.frame.at_ms)
            PollState.objects.filter(broker_id=broker.id).update(measures=msgspec.json.encode(measured), **based)
            _store_metric_intervals(poll)
            _record_polling_gap(poll)
            _write_events(broker.id, built.frame.at_ms, happened)
    except ClaimLostError:
        return None
    stale = poll.fresh_names or poll.consumers_changed or built.contested or built.missing
    if poll.refresh is RefreshUrgency.AT_ONCE:
        expedite_definitions_refresh(broker.id, clock.now_ms())
    elif poll.refresh is RefreshUrgency.SOON or stale or _has_deleted_queue_reappeared(built, broker.id):
        least_ms = 0 if poll.refresh is RefreshUrgency.SOON else DEFINITIONS_SOON_MS
        soon_ms = max(
            least_ms, compute_definitions_interval_ms(poll.object_count, poll.interval_multiplier, changed=True)
        )
        expedite_definitions_refresh(broker.id, max(clock.now_ms(), state.definitions_ms + soon_ms))
    return row.id


def _get_adjusted_poll_interval_ms(poll: PollContext) -> int:
    """Return the poll interval if Warren lengthened it for a large broker, and 0 otherwise."""
    return poll.effective_interval_ms if poll.effective_interval_ms > poll.configured_interval_ms else 0


def _store_metric_intervals(poll: PollContext) -> None:
    """Store the interval of each metric that is not in every poll. It determines how long the last value is valid."""
    intervals = get_metric_intervals(poll.plan) if poll.plan else {}
    if intervals != poll.broker.read_every_ms:
        Broker.objects.filter(id=poll.broker.id).update(read_every_ms=intervals)


def store_failure(poll: PollContext, failure: PollFailure) -> PollOutcome:
    broker, state = poll.broker, poll.broker.poll_state
    ended_ms = clock.now_ms()
    failures = state.failures + 1
    every_ms = max(poll.configured_interval_ms, state.cadence_ms)
    wait_ms = compute_retry_delay_ms(every_ms, failures, failure.kind)
    remedy, later = failure.remedy, {}
    if wait_ms > every_ms:
        later = {"next_due_ms": poll.began_ms + wait_ms}
        remedy = f"{remedy} Warren retries every {wait_ms // 1000} s.".lstrip()
    unasked = _has_polling_gap(poll)
    # The broker's state during the gap is unknown, so report the outage again.
    before = 0 if unasked else state.failures
    happened = events.detect_reachability_events(broker.name, before, failures, failure.detail, 0)
    try:
        with transaction.atomic():
            _update_state_and_release_claim(
                poll,
                last_tick_ms=ended_ms,
                failures=failures,
                failing_since_ms=state.failing_since_ms or ended_ms,
                error_kind=failure.kind,
                error_detail=failure.detail,
                error_remedy=remedy,
                **_get_capability_fields_after_failure(poll, failure.kind),
                measures=msgspec.json.encode(poll.summarize_poll_costs(None, None)),
                **later,
            )
            _record_polling_gap(poll)
            _write_events(broker.id, ended_ms, happened)
    except ClaimLostError:
        return PollOutcome.LOST
    return PollOutcome.FAILED


def _record_polling_gap(poll: PollContext) -> None:
    last_ms = poll.broker.poll_state.last_tick_ms or poll.began_ms
    if _was_warren_down(poll, last_ms):
        kind = events.EventKind.UNASKED if _has_polling_gap(poll) else events.EventKind.DOWNTIME
        _write_events(poll.broker.id, last_ms, [events.build_downtime_event(kind, last_ms, poll.began_ms)])
    elif _has_polling_gap(poll):
        _write_events(poll.broker.id, last_ms, [events.build_polling_gap_event(poll.broker.name)])


def _was_warren_down(poll: PollContext, last_ms: int) -> bool:
    """Return whether this poll is long overdue. `last_ms` is the time of the previous poll, successful or not."""
    state = poll.broker.poll_state
    if poll.began_ms - last_ms <= max(poll.configured_interval_ms, state.cadence_ms) + DOWNTIME_MS:
        return False
    # Pausing the broker or changing its interval explains the gap, and both change its revision.
    revision = costs.decode_costs(state.measures).broker_revision
    return poll.broker.revision == (state.capabilities_revision if revision is None else revision)


def _has_polling_gap(poll: PollContext) -> bool:
    """Return whether polling was interrupted for a long time while the broker was unreachable."""
    state = poll.broker.poll_state
    return state.failures >= 2 and poll.began_ms - (state.last_tick_ms or poll.began_ms) > UNASKED_MS


def _update_state_and_release_claim(poll: PollContext, **fields: object) -> None:
    """Update the PollState and release this worker's claim on the broker in one statement.

    Raises `ClaimLostError` if the claim expired or the broker was paused or edited. An edit may have changed the
    broker's URL, so the poll's data could belong to a different broker.
    """
    claimed = PollState.objects.filter(
        match_broker(poll.broker.id, paused=False, revision=poll.broker.revision),
        claim=poll.token,
        claimed_until_ms__gt=clock.now_ms(),
    )
    if not claimed.update(claim="", claimed_until_ms=0, early_depths=None, early_depths_ms=None, **fields):
        raise ClaimLostError


def _get_capability_fields_to_save(poll: PollContext) -> dict[str, object]:
    check = poll.check
    if check is None:
        return {}
    current = poll.capabilities or check.capabilities
    if current == check.before and not check.looked:
        return {}
    return {
        "capabilities": msgspec.json.encode(current),
        "capabilities_ms": check.looked_ms,
        "capabilities_revision": poll.broker.revision,
    }


def _get_capability_fields_after_failure(poll: PollContext, kind: str) -> dict[str, object]:
    """Return the PollState fields that update the cached capabilities after a failed poll.

    Most failures mark the cache as stale, because the broker may have changed. The exceptions are timeouts and
    responses from a different cluster.
    """
    if kind in {ErrorKind.TOO_SLOW, ErrorKind.OTHER_CLUSTER}:
        return _get_capability_fields_to_save(poll)
    if poll.check is not None:
        poll.capabilities = update_capabilities_after_failed_poll(
            poll.capabilities or poll.check.capabilities, poll.calls
        )
        return _get_capability_fields_to_save(poll)
    cached = decode_capabilities(poll.broker.poll_state.capabilities)
    if cached is None:
        return {}
    return {"capabilities": msgspec.json.encode(update_capabilities_after_failed_poll(cached))}


def _write_events(broker_id: int, at_ms: int, happened: Iterable[Event]) -> None:
    BrokerEvent.objects.bulk_create(
        [
            BrokerEvent(
                broker_id=broker_id,
                at_ms=at_ms,
                kind=event.kind,
                severity=event.severity,
                node=event.node[:255],
                title=event.title,
                detail=event.detail,
                end_ms=event.end_ms,
            )
            for event in happened
        ]
    )


def _has_deleted_queue_reappeared(built: BuiltSnapshot, broker_id: int) -> bool:
    """Return whether a lasting queue that was deleted reports metrics again. Its definition may have changed."""
    labels = get_label_cache(broker_id)
    gone = labels.get_deleted_object_ids(Kind.QUEUE)
    reappeared = gone[np.isin(gone, built.frame.table(Kind.QUEUE).slots)]
    return bool(len(labels.select_lasting_queue_ids(reappeared)))
