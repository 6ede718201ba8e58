"""Summarizes how a broker is polled and how much load polling causes."""

from dataclasses import dataclass

import numpy as np

from brokers.core.text import formats
from brokers.metrics.series.latest_snapshot import LatestSnapshot
from brokers.metrics.series.metrics import RATES, Kind
from brokers.polling.collector_health import build_collector_health
from brokers.polling.models import PollState
from brokers.polling.pacing.last_readings import LastFetches, MetricGroupFetch
from brokers.polling.pacing.poll_schedule import Tier
from brokers.polling.state import is_data_late
from dashboard.common.metrics.facts import VisibleBrokerState
from dashboard.core.cells import Cell, Cells

# Pages show a warning if polling uses more than this fraction of one of the broker's CPUs.
CPU_WARNING_SHARE = 0.05


_TIER_NAMES = {
    Tier.DEPTH: "Queue depth",
    Tier.COUNTERS: "Counters and nodes",
    Tier.CONSUMERS: "Consumers",
    Tier.DETAILS: "Capacity, bytes, memory",
    Tier.CHANNELS: "Channels, streams",
    Tier.LISTS: "Per-queue counters",
}


@dataclass(frozen=True, slots=True)
class PollingIntervalRow:
    """A table row that shows how often one group of metrics is polled."""

    key: str
    name: str


@dataclass(frozen=True, slots=True)
class PollRequestRow:
    """A table row for one HTTP request made by the last poll."""

    key: str
    what: str
    node: str
    error: str


@dataclass(frozen=True, slots=True)
class MissingMetrics:
    """A group of metrics that are currently unavailable for the same reason."""

    names: str
    reason: str


@dataclass(frozen=True, slots=True)
class PollingSummary:
    """A broker's polling details, as shown on the broker page and the collector page."""

    plan: tuple[str, ...]
    # The explanation to show if there is no polling plan.
    unplanned: str
    calls: tuple[PollRequestRow, ...]
    missing: tuple[MissingMetrics, ...]
    definitions_error: str
    tiers: tuple[PollingIntervalRow, ...]
    cells: Cells


def load_poll_state(facts: VisibleBrokerState) -> PollState | None:
    """Return a broker's poll state, or None if the user can see only some of its vhosts."""
    if not facts.sees_all_vhosts:
        return None
    return PollState.objects.select_related("broker").filter(broker_id=facts.id).first()


def build_polling_summary(poll: PollState, now_ms: int, snapshot: LatestSnapshot | None) -> PollingSummary:
    """Summarize how a broker is polled. Load `poll` with `select_related("broker")` to avoid an extra query."""
    health = build_collector_health(poll, poll.broker.cadence_s)
    tick = health.tick
    often = f"every {formats.format_duration(health.cadence_ms / 1000)}"
    if poll.cadence_ms > poll.broker.cadence_s * 1000:
        often += f" instead of {formats.format_duration(poll.broker.cadence_s)} because the broker has many queues"
    key = f"b.{poll.broker_id}.poll"
    none = "The last poll got no response." if poll.last_ok_ms else "Waiting for the first poll."

    def build_last_poll_cell(text: str) -> Cell:
        return Cell(text=text) if tick.calls else Cell(text=formats.UNKNOWN, unknown=none)

    last = [
        formats.format_elapsed_time(tick.total_response_seconds),
        _format_response_size(sum(call.bytes for call in tick.calls), tick.wire_bytes),
    ]
    if "queue" in tick.rows:
        last.append(formats.format_queue_count(tick.rows["queue"]))
    cells: Cells = {
        f"{key}.often": Cell(text=often),
        f"{key}.cost": Cell(
            text=f"{formats.format_percent(health.share)} of a broker CPU" if tick.calls else "—",
            share=min(1.0, health.share / CPU_WARNING_SHARE) if tick.calls else None,
            state="warning" if health.share > CPU_WARNING_SHARE else "",
            exact=(
                "Warren estimates the polling load from the number of queues, for a 2 GHz core. "
                f"The bar’s scale runs from 0% to {formats.format_percent(CPU_WARNING_SHARE)}."
            ),
            unknown="" if tick.calls else none,
        ),
        f"{key}.share": build_last_poll_cell(formats.format_percent(health.share)),
        f"{key}.last": build_last_poll_cell(", ".join(last)),
        f"{key}.row": Cell(
            text="—" if tick.answer_to_row_ms is None else formats.format_elapsed_time(tick.answer_to_row_ms / 1000),
            unknown="The last poll stored no data." if tick.answer_to_row_ms is None else "",
        ),
        f"{key}.cpu": build_last_poll_cell(formats.format_elapsed_time(tick.cpu_s)),
        f"{key}.bytes": build_last_poll_cell(formats.format_size(tick.wire_bytes)),
        f"{key}.time": build_last_poll_cell(formats.format_elapsed_time(tick.total_response_seconds)),
    }
    for at, call in enumerate(tick.calls):
        cells[f"{key}.call.{at}.time"] = Cell(text=formats.format_elapsed_time(call.seconds))
        cells[f"{key}.call.{at}.size"] = Cell(text=_format_response_size(call.bytes, call.wire_bytes))
    tiers, own = build_polling_interval_rows(health.readings, key, now_ms)
    cells |= own
    return PollingSummary(
        tiers=tiers,
        plan=tick.plan,
        unplanned=none if poll.last_ok_ms else "Available after the first successful poll.",
        calls=tuple(
            PollRequestRow(f"{key}.call.{at}", call.what.replace("%2C", ","), call.node, call.error)
            for at, call in enumerate(tick.calls)
        ),
        missing=group_missing_metrics_by_reason(
            {name: why for name, why in health.unknown.items() if not _has_value_for_metric(snapshot, name)}
        ),
        definitions_error=health.definitions_error,
        cells=cells,
    )


def build_polling_interval_rows(
    last: LastFetches, key: str, now_ms: int
) -> tuple[tuple[PollingIntervalRow, ...], Cells]:
    """Return a table row for each group of metrics that is being polled, and the rows' live-updating values."""
    rows, cells = [], Cells()
    for tier in Tier:
        read = last.get_last_fetch(tier)
        if read.every_ms:
            rows.append(PollingIntervalRow(f"{key}.tier.{tier}", _TIER_NAMES[tier]))
            cells |= _format_polling_stats(rows[-1].key, read, now_ms)
    return tuple(rows), cells


def _format_polling_stats(at: str, read: MetricGroupFetch, now_ms: int) -> Cells:
    none = Cell(text="—", unknown="No response yet.")
    late = is_data_late(read.asked_ms, read.every_ms, now_ms)
    return {
        f"{at}.every": Cell(text=formats.format_duration(read.every_ms / 1000)),
        f"{at}.age": Cell(since_ms=read.asked_ms, state="stale" if late else "") if read.asked_ms else none,
        f"{at}.last": Cell(text=formats.format_elapsed_time(read.seconds)) if read.seconds else none,
        f"{at}.size": Cell(text=formats.format_size(read.bytes)) if read.bytes else none,
        f"{at}.why": Cell(text=read.failed),
    }


def _has_value_for_metric(snapshot: LatestSnapshot | None, name: str) -> bool:
    """Return whether any object has a value of the metric `kind.metric`, even one from an earlier poll."""
    kind, _, metric = name.partition(".")
    if snapshot is None or kind not in set(Kind):
        return False
    rate = next((rate for rate, counter in RATES.items() if counter == metric), "")
    table = snapshot.table(Kind(kind))
    return any(bool(np.isfinite(table.get_metric_values(column)).any()) for column in (metric, rate))


def group_missing_metrics_by_reason(unknown: dict[str, str]) -> tuple[MissingMetrics, ...]:
    """Group unavailable metrics by reason. `unknown` maps each `kind.metric` name to its reason."""
    by_reason: dict[str, list[str]] = {}
    for name, reason in unknown.items():
        by_reason.setdefault(reason, []).append(name.replace("_", " ").replace(".", ": ", 1))
    return tuple(MissingMetrics(", ".join(sorted(names)), reason) for reason, names in by_reason.items())


def _format_response_size(body: int, wire: int) -> str:
    unpacked, sent = formats.format_size(body), formats.format_size(wire)
    return unpacked if wire >= body or not wire or sent == unpacked else f"{unpacked} ({sent} on the wire)"
