"""Builds the collector page, which shows whether polling is running and what it costs."""

from collections.abc import Sequence
from dataclasses import dataclass

from brokers.core.text import formats
from brokers.metrics.series.latest_snapshot import get_latest_snapshot
from brokers.polling import clock_reset
from brokers.polling.models import PollState
from brokers.polling.state import BrokerState, Condition, get_broker_state
from brokers.registry.models import Broker
from dashboard.accounts.rights import Rights
from dashboard.cluster.queries.collector.broker_polling import PollingSummary, build_polling_summary
from dashboard.common.process_checks.redis_status import (
    UNAVAILABLE,
    add_redis_cause,
    find_redis_cause,
    get_redis_outage,
)
from dashboard.core.cells import Cell, Cells, View, hash_static_content
from dashboard.core.config.data_folder import COMMAND

STATES = {
    Condition.NEW: ("Waiting for data", "unknown"),
    Condition.LIVE: ("Live", "ok"),
    Condition.LATE: ("Delayed", "warning"),
    Condition.UNREACHABLE: ("Unreachable", "stale"),
    Condition.PAUSED: ("Paused", "paused"),
}


@dataclass(frozen=True, slots=True)
class CollectorRow:
    id: int
    name: str
    state: BrokerState
    polled: PollingSummary | None

    @property
    def key(self) -> str:
        """The prefix of the keys that identify the broker's values in live updates."""
        return f"b.{self.id}"

    @property
    def poll_key(self) -> str:
        """The prefix of the keys that identify the broker's polling statistics in live updates."""
        return f"b.{self.id}.poll"

    @property
    def static_content(self) -> object:
        """The parts of the row that can't be updated live. If they change, the page is rendered again."""
        how = self.polled
        polling = how and (how.plan, how.calls, how.missing, how.definitions_error, how.tiers)
        return self.key, self.name, self.state.condition.value, polling


@dataclass(frozen=True, slots=True)
class CollectorPage:
    brokers: tuple[CollectorRow, ...]
    hidden: int
    running: Cell
    detail: str
    cells: Cells
    at_ms: int

    def build_live_view(self) -> View:
        shape = hash_static_content(self.hidden, [broker.static_content for broker in self.brokers])
        return View(cells=self.cells, order=[broker.key for broker in self.brokers], at_ms=self.at_ms, shape=shape)


def build_collector_page(rights: Rights, now_ms: int) -> CollectorPage:
    """Return the data for the collector page, listing only brokers on which the user can see all vhosts.

    This takes one database query, not counting the queries that load each broker's latest snapshot.
    """
    rows = list(Broker.objects.select_related("poll_state").order_by("name"))
    visible = [row for row in rows if rights.can_see_whole_broker(row.id)]
    states = {row.id: add_redis_cause(get_broker_state(row, now_ms)) for row in visible}
    brokers = tuple(
        CollectorRow(row.id, row.name, states[row.id], _summarize_broker_polling(row, now_ms)) for row in visible
    )
    polls = [row.poll_state for row in visible if hasattr(row, "poll_state")]
    last_ms = max((poll.last_tick_ms or 0 for poll in polls), default=0)
    hidden = sum(rights.can_see_broker(row.id) for row in rows) - len(visible)
    running, detail = describe_collector_status(list(states.values()), last_ms)
    if hidden and not visible:
        # Brokers exist, but this user may not see their polling status.
        running, detail = Cell(hidden=True), ""
    elif (visible or rights.is_global_admin) and (outage := get_redis_outage()):
        running, detail = Cell(text=UNAVAILABLE, state="critical"), str(outage)
    cells: Cells = {
        "page.collector": running,
        "page.collector.says": Cell(text=detail),
    }
    ok_ms = {poll.broker_id: poll.last_ok_ms for poll in polls}
    for broker in brokers:
        cells.update(_build_row_cells(broker, ok_ms.get(broker.id)))
    return CollectorPage(brokers, hidden, running, detail, cells, last_ms)


def describe_collector_status(states: Sequence[BrokerState], last_ms: int) -> tuple[Cell, str]:
    """Return the collector's status indicator and message, based on whether polls are completing."""
    active = [state for state in states if state.condition is not Condition.PAUSED]
    if not states:
        return Cell(text="Nothing to poll", state="idle"), "Add a broker to start polling."
    if not active:
        return Cell(text="Paused", state="paused"), "Polling is paused for every broker."
    stopped = sum(state.collector_stopped for state in active)
    full = next((state for state in active if state.no_room), None)
    if full is not None:
        return Cell(text="Disk full", state="critical"), f"{full.reason} {full.remedy}"
    ahead = next((state for state in states if state.remedy == clock_reset.REMEDY), None)
    if ahead is not None:
        return Cell(text="Clock set back", state="critical"), f"{ahead.reason} {ahead.remedy}"
    if stopped == len(active):
        advice = find_redis_cause(active[0]) or f"Start it with {COMMAND} up."
        return (
            Cell(text="Stopped", state="critical"),
            f"Warren’s worker is not running, so no broker is being polled. {advice}",
        )
    if stopped:
        waiting = (
            f"{formats.format_count(stopped)} of {formats.format_count(len(active))} brokers are overdue for a poll"
        )
        return Cell(text="Behind", state="warning"), f"{waiting}. The worker is overloaded or has stopped."
    if not last_ms:
        return Cell(text="Starting", state="unknown"), "Waiting for the first poll."
    late = sum(state.condition in {Condition.LATE, Condition.UNREACHABLE} for state in active)
    if late:
        brokers = f"{formats.format_count(late)} of {formats.format_count(len(active))} brokers"
        if late == len(active):
            brokers = "the broker" if late == 1 else "all brokers"
        return Cell(text="Stale data", state="warning"), f"Warren is polling, but data is stale for {brokers}."
    return Cell(text="Running", state="ok"), "All brokers are being polled on time."


def _summarize_broker_polling(row: Broker, now_ms: int) -> PollingSummary | None:
    try:
        poll = row.poll_state
    except PollState.DoesNotExist:
        return None
    poll.broker = row
    return build_polling_summary(poll, now_ms, get_latest_snapshot(row.id))


def _build_row_cells(broker: CollectorRow, last_ms: int | None) -> Cells:
    word, icon = STATES[broker.state.condition]
    age = Cell(text="—", unknown="The broker has not responded yet.")
    if last_ms:
        age = Cell(since_ms=last_ms, state="" if broker.state.condition is Condition.LIVE else "stale")
    cells = {f"{broker.key}.collecting": Cell(text=word, state=icon), f"{broker.key}.age": age}
    return cells | (broker.polled.cells if broker.polled else {})
