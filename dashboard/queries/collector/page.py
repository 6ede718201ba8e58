"""The health of collecting: how each broker is polled, what that costs, and whether polling goes on at all."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from brokers.collect import clock
from brokers.collect.models import PollState
from brokers.collect.state import BrokerState, Condition, state_of
from brokers.registry.models import Broker
from brokers.series.latest_snapshot import present
from dashboard import formats
from dashboard.accounts.rights import Rights
from dashboard.cells import Cell, Cells, View, shape_of
from dashboard.data_folder import COMMAND
from dashboard.queries.collector.broker_polling import PollingSummary, polled

STATES = {
    Condition.NEW: ("Waiting for data", "unknown"),
    Condition.LIVE: ("Live", "ok"),
    Condition.LATE: ("Delayed", "warning"),
    Condition.UNREACHABLE: ("Unreachable", "stale"),
    Condition.PAUSED: ("Paused", "paused"),
}


@dataclass(frozen=True, slots=True)
class CollectorRow:
    """One broker on the collector's page."""

    id: int
    name: str
    state: BrokerState
    polled: PollingSummary | None

    @property
    def key(self) -> str:
        """What the keys of its cells begin with."""
        return f"b.{self.id}"

    @property
    def poll_key(self) -> str:
        """What the keys of the cells about its polling begin with."""
        return f"b.{self.id}.poll"

    @property
    def shape(self) -> object:
        """What is drawn of it that no live cell changes."""
        how = self.polled
        return self.key, self.name, how and (how.plan, how.calls, how.missing, how.definitions_error, how.tiers)


@dataclass(frozen=True, slots=True)
class Collector:
    """All that the page shows."""

    brokers: tuple[CollectorRow, ...]
    hidden: int
    running: Cell
    sentence: str
    cells: Cells
    at_ms: int

    def view(self) -> View:
        """Return what a live subscription gets."""
        shape = shape_of(self.hidden, [broker.shape for broker in self.brokers])
        return View(cells=self.cells, order=[broker.key for broker in self.brokers], at_ms=self.at_ms, shape=shape)


def collector(rights: Rights, now_ms: int) -> Collector:
    """Return the health of collecting from those brokers whose whole the person sees.

    Queries: one, and per broker what `present` asks.
    """
    rows = list(Broker.objects.select_related("poll_state").order_by("name"))
    visible = [row for row in rows if rights.sees_whole(row.id)]
    states = {row.id: state_of(row, now_ms) for row in visible}
    brokers = tuple(CollectorRow(row.id, row.name, states[row.id], _polled(row, now_ms)) for row in visible)
    polls = [row.poll_state for row in visible if hasattr(row, "poll_state")]
    last_ms = max((poll.last_tick_ms or 0 for poll in polls), default=0)
    hidden = sum(rights.sees_broker(row.id) for row in rows) - len(visible)
    running, sentence = whether_it_runs(list(states.values()), last_ms)
    if hidden and not visible:
        # There is something to poll; how that goes is not theirs to see.
        running, sentence = Cell(hidden=True), ""
    cells: Cells = {
        "page.collector": running,
        "page.collector.says": Cell(text=sentence),
        "page.last": Cell(since_ms=last_ms or None, text="" if last_ms else "never"),
    }
    ok_ms = {poll.broker_id: poll.last_ok_ms for poll in polls}
    for broker in brokers:
        cells.update(_cells(broker, ok_ms.get(broker.id)))
    return Collector(brokers, hidden, running, sentence, cells, last_ms)


def whether_it_runs(states: Sequence[BrokerState], last_ms: int) -> tuple[Cell, str]:
    """Tell whether the worker and beat do their work, by whether polls end. Pure."""
    active = [state for state in states if state.condition is not Condition.PAUSED]
    if not states:
        return Cell(text="Nothing to poll", state="idle"), "Add a broker to start polling."
    if not active:
        return Cell(text="Paused", state="paused"), "Polling is paused for every broker."
    stopped = sum(state.collector_stopped for state in active)
    full = next((state for state in active if state.no_room), None)
    if full is not None:
        return Cell(text="Disk full", state="critical"), f"{full.reason} {full.remedy}"
    ahead = next((state for state in states if state.remedy == clock.REMEDY), None)
    if ahead is not None:
        return Cell(text="Clock set back", state="critical"), f"{ahead.reason} {ahead.remedy}"
    if stopped == len(active):
        return (
            Cell(text="Stopped", state="critical"),
            f"The collector is not running, so no broker is being polled. Start it with {COMMAND} up.",
        )
    if stopped:
        waiting = f"{formats.count(stopped)} of {formats.count(len(active))} brokers are overdue for a poll"
        return Cell(text="Behind", state="warning"), f"{waiting}. The worker is overloaded or has stopped."
    if not last_ms:
        return Cell(text="Starting", state="unknown"), "Waiting for the first poll."
    late = sum(state.condition in {Condition.LATE, Condition.UNREACHABLE} for state in active)
    if late:
        brokers = f"{formats.count(late)} of {formats.count(len(active))} brokers"
        return Cell(text="Stale data", state="warning"), f"The collector is running, but data is stale for {brokers}."
    return Cell(text="Running", state="ok"), "All brokers are being polled on time."


def _polled(row: Broker, now_ms: int) -> PollingSummary | None:
    try:
        poll = row.poll_state
    except PollState.DoesNotExist:
        return None
    poll.broker = row
    return polled(poll, now_ms, present(row.id))


def _cells(broker: CollectorRow, last_ms: int | None) -> Cells:
    word, icon = STATES[broker.state.condition]
    age = Cell(text="—", unknown="The broker has not responded yet.")
    if last_ms:
        age = Cell(since_ms=last_ms, state="" if broker.state.condition is Condition.LIVE else "stale")
    cells = {f"{broker.key}.collecting": Cell(text=word, state=icon), f"{broker.key}.age": age}
    return cells | (broker.polled.cells if broker.polled else {})
