"""How old figures are: what every page that shows a broker says of it.

`brokers.collect.state` decides whether figures are late. This says it, in one way everywhere. Of a large broker it also
says how old rates and consumers are, which are read less often.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from brokers.collect.models import PollState
from brokers.collect.pacing import last_readings
from brokers.collect.pacing.poll_schedule import Tier
from brokers.collect.state import BrokerState, Condition, state_of
from brokers.rabbitmq.errors import ErrorKind
from brokers.registry.models import Broker
from dashboard.accounts.rights import Rights, Role
from dashboard.cells import Cell, Cells, View, shape_of

# A page over all brokers names so many.
_NAMED = 3
# What is read at least so often needs no word about its age.
_OFTEN_MS = 15_000


@dataclass(frozen=True, slots=True)
class LateBroker:
    """A broker whose figures are late. `at_ms` is their time, None where there are none.

    `cause` says why in some words (*shop is responding slowly*), `more` what happened and what to do.
    """

    id: int
    name: str
    at_ms: int | None
    cause: str
    more: str
    may_try: bool

    @property
    def key(self) -> str:
        """The key of the cell that says how old its figures are."""
        return f"late.{self.id}.age"


@dataclass(frozen=True, slots=True)
class LateFigures:
    """The brokers that a page names; `others` are more of them.

    `broker_id`: the page is of that one. Then `read_ms` says when rates and consumers were read, by their cells' keys.
    """

    brokers: tuple[LateBroker, ...]
    others: int = 0
    broker_id: int | None = None
    read_ms: Mapping[str, int] = field(default_factory=dict)

    @property
    def oldest_ms(self) -> int | None:
        """The time of the oldest data; None if none of these brokers was ever polled."""
        return min((broker.at_ms for broker in self.brokers if broker.at_ms), default=None)

    @property
    def subject(self) -> str:
        """The broker's name, or the number of brokers."""
        count = len(self.brokers) + self.others
        return self.brokers[0].name if count == 1 else f"{count} brokers"

    @property
    def cells(self) -> Cells:
        """The age of each broker's figures, and of those that are read less often."""
        late = {broker.key: Cell(since_ms=broker.at_ms) for broker in self.brokers if broker.at_ms}
        # Always sent: the warning outlives the delay by a moment, and must not lose its number.
        late["late.age"] = Cell(since_ms=self.oldest_ms) if self.oldest_ms else Cell(text="a few seconds")
        return late | {key: Cell(since_ms=at_ms) for key, at_ms in self.read_ms.items()}

    @property
    def params(self) -> dict[str, int]:
        """What the page subscribes to."""
        return {"broker": self.broker_id} if self.broker_id else {}

    @property
    def shape(self) -> str:
        """What is drawn but for the ages."""
        return shape_of(
            self.others,
            list(self.read_ms),
            [(broker.id, broker.at_ms is None, broker.cause, broker.more) for broker in self.brokers],
        )

    def view(self) -> View:
        """Return what a live subscription gets."""
        return View(cells=self.cells, shape=self.shape)


def watched_brokers() -> Iterable[Broker]:
    """Read every broker with what its state is told from; what else is stored of it is large."""
    polls = ("last_tick_ms", "last_ok_ms", "claimed_until_ms", "cadence_ms", "measures", "pace")
    failures = ("failures", "failing_since_ms", "error_kind", "error_sentence", "error_remedy")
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


def late_figures(rights: Rights, rows: Iterable[Broker], now_ms: int, broker_id: int | None = None) -> LateFigures:
    """Return which brokers' figures are late: of all that the person sees, or of one.

    That a broker is paused is said on its own pages alone: somebody wanted it.
    """
    conditions = {Condition.LATE, Condition.UNREACHABLE, *([Condition.PAUSED] if broker_id else [])}
    late, read = [], {}
    for row in rows:
        if rights.sees_broker(row.pk) and broker_id in {None, row.pk}:
            state = state_of(row, now_ms)
            if state.condition in conditions:
                late.append(_late(rights, row, state))
            elif broker_id:
                read = _read_less_often(row)
    return LateFigures(tuple(late[:_NAMED]), max(0, len(late) - _NAMED), broker_id, read)


def _read_less_often(row: Broker) -> dict[str, int]:
    """Return when a broker's rates and consumers were read, where that is less often than its depths."""
    last = last_readings.decode(row.poll_state.pace) if hasattr(row, "poll_state") else last_readings.LastReadings()
    lists = last.of(Tier.LISTS)
    read = {"rates": lists if lists.every_ms else last.of(Tier.COUNTERS), "consumers": last.of(Tier.CONSUMERS)}
    return {f"late.{name}": tier.asked_ms for name, tier in read.items() if tier.asked_ms and tier.every_ms > _OFTEN_MS}


def _late(rights: Rights, row: Broker, state: BrokerState) -> LateBroker:
    poll: PollState | None = getattr(row, "poll_state", None)
    paused = state.condition is Condition.PAUSED
    more = (state.remedy if paused else f"{state.reason} {state.remedy}".strip()) if rights.sees_whole(row.pk) else ""
    may_try = not paused and rights.may(Role.OPERATOR, row.pk)
    return LateBroker(row.pk, row.name, poll.last_ok_ms if poll else None, cause(row.name, state, poll), more, may_try)


def cause(name: str, state: BrokerState, poll: PollState | None) -> str:
    """Say in some words why a broker's figures are late."""
    if state.condition is Condition.PAUSED:
        return f"Polling of {name} is paused"
    if state.no_room:
        return f"Warren’s disk is full, so {name} is not being polled"
    if state.collector_stopped:
        return f"The collector is not polling {name}"
    slow = poll is None or not poll.failures or poll.error_kind == ErrorKind.TOO_SLOW
    return f"{name} is responding slowly" if slow and state.condition is Condition.LATE else f"{name} is not responding"
