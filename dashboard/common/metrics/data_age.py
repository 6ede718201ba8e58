"""Builds what the page frame shows about the brokers' data: its age, and a warning if it is out of date.

This module also reports the age of rates and consumer counts. On large brokers, these can be older than the other data,
because they are polled less often.
"""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field

from brokers.core.text.wording import format_quantity
from brokers.polling.models import PollState
from brokers.polling.pacing import last_readings
from brokers.polling.pacing.poll_schedule import Tier
from brokers.polling.state import BrokerState, Condition, get_broker_state
from brokers.rabbitmq.errors import ErrorKind
from brokers.registry.models import Broker
from dashboard.accounts.rights import Rights, Role
from dashboard.common.process_checks.redis_status import (
    UNAVAILABLE,
    add_redis_cause,
    find_redis_cause,
    get_redis_outage,
)
from dashboard.core.cells import Cell, Cells, View, hash_static_content

# A page that covers all brokers names at most this many.
_NAMED = 3
# The age of metrics that are read at least this often is not shown.
_OFTEN_MS = 15_000
# The failures of a broker that does respond.
_FAILURES: dict[str, str] = {
    **{kind: "The TLS connection to {} failed" for kind in ErrorKind if kind.startswith(ErrorKind.TLS)},
    ErrorKind.UNAUTHORISED: "{} is rejecting Warren’s credentials",
    ErrorKind.FORBIDDEN: "{} is denying Warren access",
    ErrorKind.SERVER_ERROR: "{} is returning errors",
}


@dataclass(frozen=True, slots=True)
class StaleBroker:
    """A broker with stale data, the cause and the suggested fix. `at_ms` is the time of its latest data, if any."""

    id: int
    at_ms: int | None
    cause: str
    more: str
    may_try: bool


@dataclass(frozen=True, slots=True)
class StaleDataWarning:
    """A warning that lists the brokers whose data is out of date.

    - `others`: the number of additional affected brokers that didn't fit in the list.
    - `broker_ids`: the page's brokers, or None if it shows all.
    - `current_ms`: the time of the oldest data that is not out of date, or None if there is no such data.
    - `read_ms`: when the rates and consumer counts of the page's only broker were last polled.
    - `shared_cause`: a label for a problem in Warren that affects all brokers.
    """

    brokers: tuple[StaleBroker, ...]
    others: int = 0
    broker_ids: Collection[int] | None = None
    current_ms: int | None = None
    read_ms: Mapping[str, int] = field(default_factory=dict)
    shared_cause: str = ""

    @property
    def oldest_ms(self) -> int | None:
        """The timestamp of the oldest data among the listed brokers, or None if none of them was ever polled."""
        return min((broker.at_ms for broker in self.brokers if broker.at_ms), default=None)

    @property
    def cause(self) -> str:
        """The first broker's cause, and the number of other affected brokers."""
        cause = self.shared_cause or self.brokers[0].cause
        others = len(self.brokers) + self.others - 1
        return f"{cause} ({format_quantity(others, 'more broker')} affected)" if others else cause

    @property
    def cells(self) -> Cells:
        """The ages, for live display."""
        cells = {key: Cell(since_ms=at_ms) for key, at_ms in self.read_ms.items()}
        # Always send this cell, because the warning stays visible briefly after the delay has ended.
        cells["late.age"] = Cell(since_ms=self.oldest_ms) if self.oldest_ms else Cell(text="a few seconds")
        if self.current_ms:
            cells["late.updated"] = Cell(since_ms=self.current_ms)
        elif self.oldest_ms:
            cells["late.updated"] = Cell(since_ms=self.oldest_ms, state="stale")
        return cells

    @property
    def params(self) -> dict[str, list[int]]:
        """The parameters of the page's live subscription."""
        return {} if self.broker_ids is None else {"brokers": sorted(self.broker_ids)}

    @property
    def shape(self) -> str:
        """A hash of the warning's static content. If the hash changes, the warning is rendered again."""
        return hash_static_content(
            self.others,
            self.current_ms is None,
            self.shared_cause,
            list(self.read_ms),
            [(broker.id, broker.at_ms is None, broker.cause, broker.more) for broker in self.brokers],
        )

    def build_live_view(self) -> View:
        return View(cells=self.cells, shape=self.shape)


def load_brokers_with_status_fields() -> Iterable[Broker]:
    """Load all brokers, deferring the large database fields that aren't needed to determine their status."""
    polls = ("last_tick_ms", "last_ok_ms", "claimed_until_ms", "cadence_ms", "measures", "pace", "facts")
    failures = ("failures", "failing_since_ms", "error_kind", "error_detail", "error_remedy")
    return (
        Broker.objects.select_related("poll_state")
        .only(
            "name",
            "paused",
            "cadence_s",
            "created_at",
            "production",
            *(f"poll_state__{name}" for name in polls + failures),
        )
        .order_by("name")
    )


def build_stale_data_warning(
    rights: Rights, rows: Iterable[Broker], now_ms: int, broker_ids: Collection[int] | None = None
) -> StaleDataWarning:
    """Return a warning about the brokers whose data is out of date, among those that the user can see.

    If `broker_ids` is given, only those brokers are checked. A paused broker is reported only in this case, because
    pausing is intentional.
    """
    conditions = {Condition.LATE, Condition.UNREACHABLE, *([] if broker_ids is None else [Condition.PAUSED])}
    late, current, read, shared_cause = [], [], {}, ""
    for row in rows:
        if not rights.can_see_broker(row.pk) or (broker_ids is not None and row.pk not in broker_ids):
            continue
        state = get_broker_state(row, now_ms)
        if state.condition in conditions or find_redis_cause(state):
            late.append(_build_stale_broker(rights, row, add_redis_cause(state)))
            if state.collector_stopped and get_redis_outage():
                shared_cause = UNAVAILABLE
        elif state.condition is Condition.LIVE and state.since_ms:
            current.append(state.since_ms)
            if broker_ids and len(broker_ids) == 1:
                read = _get_last_read_times(row)
    others = max(0, len(late) - _NAMED)
    return StaleDataWarning(tuple(late[:_NAMED]), others, broker_ids, min(current, default=None), read, shared_cause)


def _get_last_read_times(row: Broker) -> dict[str, int]:
    """Return when a broker's rates and consumer counts were last polled, each only if it is polled infrequently."""
    last = last_readings.decode_last_fetches(row.poll_state.pace)
    lists = last.get_last_fetch(Tier.LISTS)
    read = {
        "rates": lists if lists.every_ms else last.get_last_fetch(Tier.COUNTERS),
        "consumers": last.get_last_fetch(Tier.CONSUMERS),
    }
    return {f"late.{name}": tier.asked_ms for name, tier in read.items() if tier.asked_ms and tier.every_ms > _OFTEN_MS}


def _build_stale_broker(rights: Rights, row: Broker, state: BrokerState) -> StaleBroker:
    poll: PollState | None = getattr(row, "poll_state", None)
    paused = state.condition is Condition.PAUSED
    more = (
        (state.remedy if paused else f"{state.reason} {state.remedy}".strip())
        if rights.can_see_whole_broker(row.pk)
        else ""
    )
    may_try = not paused and rights.has_role(Role.OPERATOR, row.pk)
    return StaleBroker(
        row.pk,
        poll.last_ok_ms if poll else None,
        explain_why_data_is_stale(row.name, state, poll),
        more,
        may_try,
    )


def explain_why_data_is_stale(name: str, state: BrokerState, poll: PollState | None) -> str:
    """Return a short explanation of why a broker's data is late."""
    if state.condition is Condition.PAUSED:
        return f"Polling of {name} is paused"
    if state.no_room:
        return f"Warren’s disk is full, so {name} is not being polled"
    if state.collector_stopped:
        return f"The collector is not polling {name}"
    if poll is None or not poll.failures:
        return f"Polling of {name} is behind"
    if poll.error_kind == ErrorKind.TOO_SLOW and state.condition is Condition.LATE:
        return f"{name} is responding slowly"
    return _FAILURES.get(poll.error_kind, "{} is not responding").format(name)
