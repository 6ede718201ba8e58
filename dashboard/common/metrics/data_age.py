"""Builds the warning that pages show when a broker's data is out of date.

This module also reports the age of rates and consumer counts. On large brokers, these can be older than the other data,
because they are polled less often.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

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


@dataclass(frozen=True, slots=True)
class StaleBroker:
    """A broker whose data is out of date, with the cause and the suggested fix.

    `at_ms` is the time of its latest data, or None if it has none.
    """

    id: int
    name: str
    at_ms: int | None
    cause: str
    more: str
    may_try: bool

    @property
    def key(self) -> str:
        """The key that identifies the age of the broker's data in live updates."""
        return f"late.{self.id}.age"


@dataclass(frozen=True, slots=True)
class StaleDataWarning:
    """A warning that lists the brokers whose data is out of date.

    - `others`: the number of additional affected brokers that didn't fit in the list.
    - `broker_id`: the page's broker, if the page shows only one.
    - `read_ms`: when that broker's rates and consumer counts were last polled.
    - `shared_cause`: a label for a problem in Warren that affects all brokers.
    """

    brokers: tuple[StaleBroker, ...]
    others: int = 0
    broker_id: int | None = None
    read_ms: Mapping[str, int] = field(default_factory=dict)
    shared_cause: str = ""

    @property
    def oldest_ms(self) -> int | None:
        """The timestamp of the oldest data among the listed brokers, or None if none of them was ever polled."""
        return min((broker.at_ms for broker in self.brokers if broker.at_ms), default=None)

    @property
    def broker_name_or_count(self) -> str:
        """The name of the affected broker, or text such as "3 brokers" if there are several."""
        count = len(self.brokers) + self.others
        return self.brokers[0].name if count == 1 else f"{count} brokers"

    @property
    def cells(self) -> Cells:
        """The age of each broker's data, for live display."""
        late = {broker.key: Cell(since_ms=broker.at_ms) for broker in self.brokers if broker.at_ms}
        # Always send this cell, because the warning stays visible briefly after the delay has ended.
        late["late.age"] = Cell(since_ms=self.oldest_ms) if self.oldest_ms else Cell(text="a few seconds")
        return late | {key: Cell(since_ms=at_ms) for key, at_ms in self.read_ms.items()}

    @property
    def params(self) -> dict[str, int]:
        """The parameters of the page's live subscription."""
        return {"broker": self.broker_id} if self.broker_id else {}

    @property
    def shape(self) -> str:
        """A hash of the warning's static content. If the hash changes, the warning is rendered again."""
        return hash_static_content(
            self.others,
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
    rights: Rights, rows: Iterable[Broker], now_ms: int, broker_id: int | None = None, *, include_paused: bool = False
) -> StaleDataWarning:
    """Return a warning about the brokers whose data is out of date, among those that the user can see.

    If `broker_id` is given, only that broker is checked. A paused broker is reported only in this case or with
    `include_paused`, because pausing is intentional.
    """
    conditions = {Condition.LATE, Condition.UNREACHABLE, *([Condition.PAUSED] if broker_id or include_paused else [])}
    late, read, shared_cause = [], {}, ""
    for row in rows:
        if rights.can_see_broker(row.pk) and broker_id in {None, row.pk}:
            state = get_broker_state(row, now_ms)
            if state.condition in conditions or find_redis_cause(state):
                late.append(_build_stale_broker(rights, row, add_redis_cause(state)))
                if state.collector_stopped and get_redis_outage():
                    shared_cause = UNAVAILABLE
            elif broker_id:
                read = _get_last_read_times(row)
    return StaleDataWarning(tuple(late[:_NAMED]), max(0, len(late) - _NAMED), broker_id, read, shared_cause)


def _get_last_read_times(row: Broker) -> dict[str, int]:
    """Return when a broker's rates and consumer counts were last polled.

    Each time is included only if those metrics are polled infrequently.
    """
    last = (
        last_readings.decode_last_fetches(row.poll_state.pace)
        if hasattr(row, "poll_state")
        else last_readings.LastFetches()
    )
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
        row.name,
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
    slow = poll.error_kind == ErrorKind.TOO_SLOW
    return f"{name} is responding slowly" if slow and state.condition is Condition.LATE else f"{name} is not responding"
