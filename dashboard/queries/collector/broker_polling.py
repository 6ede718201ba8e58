"""How a broker is polled and what that costs it, from the measures that collecting left behind."""

from __future__ import annotations

from dataclasses import dataclass

import numpy as np

from brokers.collect.collector_health import health_of
from brokers.collect.models import PollState
from brokers.collect.pacing.last_readings import LastReadings, TierReading
from brokers.collect.pacing.poll_schedule import Tier
from brokers.collect.state import figures_are_late
from brokers.series.latest_snapshot import LatestSnapshot
from brokers.series.metrics import RATES, Kind
from dashboard import formats
from dashboard.cells import Cell, Cells
from dashboard.queries.figures.facts import BrokerFacts

# The part of one CPU that watching a broker may take before a page says so.
CPU_WARNING_SHARE = 0.02


_TIER_NAMES = {
    Tier.DEPTH: "Queue depth",
    Tier.COUNTERS: "Counters and nodes",
    Tier.CONSUMERS: "Consumers",
    Tier.DETAILS: "Capacity, bytes, memory",
    Tier.CHANNELS: "Channels, streams",
    Tier.LISTS: "Per-queue counters",
}


@dataclass(frozen=True, slots=True)
class TierRow:
    """One tier of polling. The rest is in cells: KEY with `.every`, `.age`, `.last`, `.size` and `.why`."""

    key: str
    name: str


@dataclass(frozen=True, slots=True)
class Call:
    """One call of the last poll. What it took is in cells: `KEY.time`, `KEY.size`."""

    key: str
    what: str
    node: str
    error: str


@dataclass(frozen=True, slots=True)
class MissingFigures:
    """Figures that can't be had now, and why: those with one reason together."""

    names: str
    reason: str


@dataclass(frozen=True, slots=True)
class PollingSummary:
    """What the card *How it is polled* and the collector's page show of one broker."""

    plan: tuple[str, ...]
    # Why there is no plan, where there is none.
    unplanned: str
    calls: tuple[Call, ...]
    missing: tuple[MissingFigures, ...]
    definitions_error: str
    tiers: tuple[TierRow, ...]
    cells: Cells


def poll_state(facts: BrokerFacts) -> PollState | None:
    """Return a broker's state of polling, None for a person who sees only some of its vhosts."""
    if not facts.sees_all_vhosts:
        return None
    return PollState.objects.select_related("broker").filter(broker_id=facts.id).first()


def polled(poll: PollState, now_ms: int, snapshot: LatestSnapshot | None) -> PollingSummary:
    """Return how a broker is polled; `poll.broker` is read, so select it along. `snapshot` is its newest."""
    health = health_of(poll, poll.broker.cadence_s)
    tick = health.tick
    often = f"every {formats.duration(health.cadence_ms / 1000)}"
    if poll.cadence_ms > poll.broker.cadence_s * 1000:
        often += f" instead of {formats.duration(poll.broker.cadence_s)} because the broker has many queues"
    key = f"b.{poll.broker_id}.poll"
    none = "The last poll got no response." if poll.last_ok_ms else "Waiting for the first poll."

    def of_last_poll(text: str) -> Cell:
        return Cell(text=text) if tick.calls else Cell(text=formats.UNKNOWN, unknown=none)

    last = [formats.seconds(tick.broker_s), _sizes(sum(call.bytes for call in tick.calls), tick.wire_bytes)]
    if "queue" in tick.rows:
        last.append(formats.queues(tick.rows["queue"]))
    cells: Cells = {
        f"{key}.often": Cell(text=often),
        f"{key}.cost": Cell(
            text=f"{formats.percent(health.share)} of one CPU" if tick.calls else "—",
            share=min(1.0, health.share / CPU_WARNING_SHARE) if tick.calls else None,
            state="warning" if health.share > CPU_WARNING_SHARE else "",
            exact=(
                "This load is estimated from the number of queues. The bar's scale ends at "
                f"{formats.percent(CPU_WARNING_SHARE)}."
            ),
            unknown="" if tick.calls else none,
        ),
        f"{key}.share": of_last_poll(formats.percent(health.share)),
        f"{key}.last": of_last_poll(", ".join(last)),
        f"{key}.row": Cell(
            text="—" if tick.answer_to_row_ms is None else formats.seconds(tick.answer_to_row_ms / 1000),
            unknown="The last poll stored no data." if tick.answer_to_row_ms is None else "",
        ),
        f"{key}.cpu": of_last_poll(formats.seconds(tick.cpu_s)),
        f"{key}.bytes": of_last_poll(formats.size(tick.wire_bytes)),
        f"{key}.time": of_last_poll(formats.seconds(tick.broker_s)),
        f"{key}.definitions": Cell(since_ms=poll.definitions_ms or None, text="" if poll.definitions_ms else "never"),
    }
    for at, call in enumerate(tick.calls):
        cells[f"{key}.call.{at}.time"] = Cell(text=formats.seconds(call.seconds))
        cells[f"{key}.call.{at}.size"] = Cell(text=_sizes(call.bytes, call.wire_bytes))
    tiers, own = tier_rows(health.readings, key, now_ms)
    cells |= own
    return PollingSummary(
        tiers=tiers,
        plan=tick.plan,
        unplanned=none if poll.last_ok_ms else "Available after the first successful poll.",
        calls=tuple(
            Call(f"{key}.call.{at}", call.what.replace("%2C", ","), call.node, call.error)
            for at, call in enumerate(tick.calls)
        ),
        missing=missing({name: why for name, why in health.unknown.items() if not _is_known(snapshot, name)}),
        definitions_error=health.definitions_error,
        cells=cells,
    )


def tier_rows(last: LastReadings, key: str, now_ms: int) -> tuple[tuple[TierRow, ...], Cells]:
    """Return the tiers that were read last, and their cells; `key` is what the cells' keys begin with."""
    rows, cells = [], Cells()
    for tier in Tier:
        read = last.of(tier)
        if read.every_ms:
            rows.append(TierRow(f"{key}.tier.{tier}", _TIER_NAMES[tier]))
            cells |= _tier_cells(rows[-1].key, read, now_ms)
    return tuple(rows), cells


def _tier_cells(at: str, read: TierReading, now_ms: int) -> Cells:
    none = Cell(text="—", unknown="No response yet.")
    late = figures_are_late(read.asked_ms, read.every_ms, now_ms)
    return {
        f"{at}.every": Cell(text=formats.duration(read.every_ms / 1000)),
        f"{at}.age": Cell(since_ms=read.asked_ms, state="stale" if late else "") if read.asked_ms else none,
        f"{at}.last": Cell(text=formats.seconds(read.seconds)) if read.seconds else none,
        f"{at}.size": Cell(text=formats.size(read.bytes)) if read.bytes else none,
        f"{at}.why": Cell(text=read.failed),
    }


def _is_known(snapshot: LatestSnapshot | None, name: str) -> bool:
    """Tell whether a figure (`kind.metric`) is known of any object now: just read, or held from a reading before."""
    kind, _, metric = name.partition(".")
    if snapshot is None or kind not in set(Kind):
        return False
    rate = next((rate for rate, counter in RATES.items() if counter == metric), "")
    table = snapshot.table(Kind(kind))
    return any(bool(np.isfinite(table.column(column)).any()) for column in (metric, rate))


def missing(unknown: dict[str, str]) -> tuple[MissingFigures, ...]:
    """Put figures that are unknown for the same reason together; names as `kind.metric`."""
    by_reason: dict[str, list[str]] = {}
    for name, reason in unknown.items():
        by_reason.setdefault(reason, []).append(name.replace("_", " ").replace(".", ": ", 1))
    return tuple(MissingFigures(", ".join(sorted(names)), reason) for reason, names in by_reason.items())


def _sizes(body: int, wire: int) -> str:
    unpacked, sent = formats.size(body), formats.size(wire)
    return unpacked if wire >= body or not wire or sent == unpacked else f"{unpacked} ({sent} on the wire)"
