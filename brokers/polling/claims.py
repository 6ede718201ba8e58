"""Schedules polls, and ensures that only one worker at a time polls each broker.

Before polling, the dispatcher claims the broker with a lease on its PollState, and sends the token to a worker.

Metrics are polled every few seconds, and definitions much less often. The two types of poll are therefore scheduled and
claimed separately.
"""

from dataclasses import dataclass
from enum import StrEnum

from django.db.models import Case, F, Q, QuerySet, When
from django.db.models.functions import Coalesce

from brokers.core.leases import Lease, build_available_lease_filter, generate_token
from brokers.polling.models import PollState
from brokers.polling.pacing.poll_schedule import LONGEST_MS, RETRY_LONGEST_MS
from brokers.registry.models import Broker

# Seconds allowed for fetching queue depths, and additional seconds for processing and storing them.
POLL_DEADLINE_S, POLL_MARGIN_S = 4.0, 6.0
DEFINITIONS_DEADLINE_S = 60.0
DEFINITIONS_INTERVAL_MS = 60_000
# Maximum number of concurrent definitions refreshes across all brokers and workers. Each occupies a worker thread for
# up to a minute, and the remaining threads are needed for metric polls.
READINGS_AT_ONCE = 4


class PollType(StrEnum):
    METRICS = "tick"
    DEFINITIONS = "definitions"


_DUE_FIELDS = {PollType.METRICS: "next_due_ms", PollType.DEFINITIONS: "definitions_due_ms"}
_LEASE_PREFIXES = {PollType.METRICS: "", PollType.DEFINITIONS: "definitions_"}
POLL_SPAN_MS = int((POLL_DEADLINE_S + POLL_MARGIN_S) * 1000)
# A claim that expires later than this means that the clock was set back.
LONGEST_CLAIM_MS = 120_000
# A row with this due time is never due.
NEVER_MS = 2**53
_WITHOUT_STATE = Broker.objects.filter(poll_state__isnull=True).order_by().values_list("id", flat=True)
_SPAN_MS = {
    PollType.METRICS: POLL_SPAN_MS,
    PollType.DEFINITIONS: int(DEFINITIONS_DEADLINE_S * 1000),
}


@dataclass(frozen=True, slots=True)
class Claim:
    """An exclusive lease to run one type of poll on a broker until `until_ms`."""

    broker_id: int
    poll_type: PollType
    token: str
    until_ms: int


def list_broker_ids_due_for_poll(now_ms: int, poll_type: PollType = PollType.METRICS) -> list[int]:
    """Return the IDs of unclaimed brokers that are due for a poll, most overdue first."""
    due_field = _DUE_FIELDS[poll_type]
    _create_missing_poll_states()
    now_due = Q(**{f"{due_field}__lte": now_ms}) | _build_filter_for_far_future_polls(poll_type, now_ms)
    rows = PollState.objects.filter(
        now_due, _build_unclaimed_filter(poll_type, now_ms), broker__paused=False, **{f"{due_field}__lt": NEVER_MS}
    )
    if poll_type is PollType.DEFINITIONS:
        # Skip brokers whose metric polls fail, because their long list requests would only tie up a worker.
        rows = rows.filter(failures=0, last_ok_ms__isnull=False)
    return list(rows.order_by(due_field).values_list("broker_id", flat=True))


def count_refreshes_that_can_start(now_ms: int) -> int:
    under_way = PollState.objects.exclude(_build_unclaimed_filter(PollType.DEFINITIONS, now_ms)).count()
    return max(0, READINGS_AT_ONCE - under_way)


def claim_poll(broker_id: int, now_ms: int, poll_type: PollType = PollType.METRICS) -> Claim | None:
    """Reserve a broker's due poll for one worker, and schedule the next poll.

    Return None if the poll is not due, the broker is paused, or another worker has reserved the poll.
    """
    due_field = _DUE_FIELDS[poll_type]
    now_due = Q(**{f"{due_field}__lte": now_ms}) | _build_filter_for_far_future_polls(poll_type, now_ms)
    row = (
        PollState.objects.filter(now_due, broker_id=broker_id, broker__paused=False, **{f"{due_field}__lt": NEVER_MS})
        .values_list(due_field, "cadence_ms", "broker__cadence_s")
        .first()
    )
    if row is None:
        return None
    due_ms, stretched_ms, asked_s = row
    cadence_ms = max(stretched_ms, asked_s * 1000) if poll_type is PollType.METRICS else DEFINITIONS_INTERVAL_MS
    lease = _build_lease(broker_id, generate_token(), poll_type)
    # The condition includes the old due time, so a poll that has just finished isn't repeated.
    where = match_broker(broker_id, paused=False) & Q((due_field, due_ms))
    changes = {due_field: compute_next_due_ms(due_ms, now_ms, cadence_ms)}
    if not lease.acquire(now_ms, where, changes, LONGEST_CLAIM_MS // 2):
        return None
    return Claim(broker_id, poll_type, lease.token, now_ms + lease.span_ms)


def compute_next_due_ms(due_ms: int, now_ms: int, cadence_ms: int) -> int:
    """Return when the broker's next poll is due, skipping any missed polls.

    For a new broker, `due_ms` is 0 and the schedule starts from `now_ms`. Brokers added at different times are
    therefore not all polled at once.
    """
    if due_ms <= 0:
        return now_ms + cadence_ms
    return due_ms + ((now_ms - due_ms) // cadence_ms + 1) * cadence_ms


def is_claim_valid(broker_id: int, token: str, now_ms: int, poll_type: PollType = PollType.METRICS) -> bool:
    """Return whether `token` still holds the claim. It doesn't if the claim has expired or the broker is paused."""
    return _select_claimed(broker_id, token, now_ms, poll_type).exists()


def extend_claim(broker_id: int, token: str, now_ms: int, span_ms: int) -> bool:
    """Extend the claim of a metrics poll to `span_ms` from now. Return False if the claim was already lost."""
    return Lease(_select_claimed(broker_id, token, now_ms, PollType.METRICS), token, span_ms).renew()


def release_claim(broker_id: int, token: str, poll_type: PollType = PollType.METRICS) -> bool:
    """Release a claim. Return False if the claim was already lost."""
    return _build_lease(broker_id, token, poll_type).release()


def release_claim_after_own_error(broker_id: int, token: str, now_ms: int, kind: str, detail: str, remedy: str) -> None:
    """Release the claim of a poll whose results could not be stored, and record the error."""
    _build_lease(broker_id, token, PollType.METRICS).release(
        last_tick_ms=now_ms,
        # The failure is Warren's, so it must not make the broker unreachable. A broker that was already unreachable
        # stays so until a poll is stored.
        failures=Case(When(failures__gte=2, then=F("failures")), default=1),
        failing_since_ms=Coalesce("failing_since_ms", now_ms),
        error_kind=kind,
        error_detail=detail,
        error_remedy=remedy,
    )


def expedite_definitions_refresh(broker_id: int, at_ms: int) -> None:
    """Schedule a definitions refresh for `at_ms`, unless one is already due earlier."""
    PollState.objects.filter(broker_id=broker_id, definitions_due_ms__gt=at_ms).update(definitions_due_ms=at_ms)


def _build_filter_for_far_future_polls(poll_type: PollType, now_ms: int) -> Q:
    """Return a filter for polls that are scheduled more than one interval ahead.

    This happens if the interval was shortened or the clock was set back. Such polls should run immediately.
    """
    if poll_type is PollType.DEFINITIONS:
        return Q(definitions_due_ms__gt=now_ms + LONGEST_MS)
    beyond_interval = Q(next_due_ms__gt=now_ms + F("cadence_ms")) & Q(
        next_due_ms__gt=now_ms + F("broker__cadence_s") * 1000
    )
    return beyond_interval & (Q(failures=0) | Q(next_due_ms__gt=now_ms + RETRY_LONGEST_MS))


def _build_lease(broker_id: int, token: str, poll_type: PollType) -> Lease:
    return Lease(PollState.objects.filter(broker_id=broker_id), token, _SPAN_MS[poll_type], _LEASE_PREFIXES[poll_type])


def _select_claimed(broker_id: int, token: str, now_ms: int, poll_type: PollType) -> QuerySet[PollState]:
    prefix = _LEASE_PREFIXES[poll_type]
    held = Q((f"{prefix}claim", token), (f"{prefix}claimed_until_ms__gt", now_ms))
    return PollState.objects.filter(match_broker(broker_id, paused=False), held)


def _build_unclaimed_filter(poll_type: PollType, now_ms: int) -> Q:
    return build_available_lease_filter(now_ms, LONGEST_CLAIM_MS // 2, _LEASE_PREFIXES[poll_type])


def match_broker(broker_id: int, **fields: object) -> Q:
    """Return a filter that matches a broker's PollState if the broker has these field values.

    Don't simplify this to `broker__` lookups, because two workers could then both act on one claim. In an UPDATE with
    a join, Django moves all conditions into a subquery, which PostgreSQL doesn't recheck after waiting for a row lock.
    """
    return Q(broker_id=broker_id, broker_id__in=Broker.objects.filter(id=broker_id, **fields).values("id"))


def _create_missing_poll_states() -> None:
    if missing := list(_WITHOUT_STATE.all()):
        PollState.objects.bulk_create([PollState(broker_id=broker_id) for broker_id in missing], ignore_conflicts=True)
