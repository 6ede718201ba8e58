"""The safety checks shown under "Before you replay".

The checks use data from the last poll and never query the broker.
"""

import math
from collections import Counter
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from typing import Final, Literal

from brokers.core import clock
from brokers.core.text import formats
from brokers.core.text.wording import format_quantity
from brokers.messages.index.index import Route
from brokers.messages.ledger.spec import HOLD_AFTER
from brokers.messages.sending.preparing.dry_run_report import DryRun
from brokers.metrics.current_values import get_metric_value
from brokers.metrics.series.metrics import Kind
from brokers.registry.models import Broker, BrokerObject
from dashboard.accounts.rights import Rights
from dashboard.common.metrics.facts import list_broker_states
from dashboard.messages.queries.selected import ScanSelection

# Failures count as stopped if there was none for this long before the scan.
_QUIET_MS: Final = 120_000
# A shorter wait is not worth a warning.
_LONG_WAIT_S: Final = 60
_NAMED: Final = 3
_METRICS: Final = ("consumers", "ready", "ack_rate", "growth")


@dataclass(frozen=True, slots=True)
class PreReplayCheck:
    """The message has three parts, so that a name in the middle can be shown in bold: `text`, `name` and `rest`."""

    tone: Literal["ok", "warning", "notice", "unknown"]
    text: str
    name: str = ""
    rest: str = ""
    needs_routing: bool = False


@dataclass(frozen=True, slots=True)
class QueueMetrics:
    """A queue's current values, NaN if unknown. `growth` is in messages per minute."""

    consumers: float = math.nan
    ready: float = math.nan
    ack_rate: float = math.nan
    growth: float = math.nan
    exists: bool = True


def run_replay_checks(
    rights: Rights,
    broker: Broker,
    vhost: str,
    queue: str,
    sources: Mapping[str, int],
    last_failure_s: int | None,
    scanned_ms: int,
    now_ms: int,
    routes: Collection[Route | None] = (),
    *,
    is_partial: bool = False,
) -> list[PreReplayCheck]:
    """`sources` maps each original queue to the number of messages that would be sent back to it.

    Set `is_partial` if only part of the queue was scanned. Pass `routes` if `sources` comes from the headers alone.
    """
    metrics = _read_target_queue_metrics(rights, broker, vhost, [queue, *_rank_queues(sources)[:_NAMED]], now_ms)
    growth = metrics[queue].growth
    checks = [check_whether_failures_stopped(last_failure_s, scanned_ms, now_ms, growth, is_partial=is_partial)]
    checks += _check_target_queues(sources, metrics)
    if unknown := sources.get("", 0):
        messages = format_quantity(unknown, "message")
        if routes:
            text = f"The headers of {messages} don’t name a source queue. The replay dialog shows the target."
        else:
            text = f"Warren can’t tell where {messages} came from. You choose the target when you replay."
        checks.append(PreReplayCheck("notice", text, needs_routing=bool(routes)))
    return checks


def check_scan_selection(
    rights: Rights, broker: Broker, found: ScanSelection, targets: Mapping[str, int]
) -> list[PreReplayCheck]:
    scan = found.scan
    checks = run_replay_checks(
        rights,
        broker,
        scan.vhost,
        scan.queue,
        targets,
        found.find_last_failure_timestamp(),
        scan.scanned_ms or 0,
        clock.now_ms(),
        is_partial=bool(scan.limit_reason) and not scan.is_archive,
    )
    replay_counts = found.selected.counts_by_times_replayed
    if often := sum(count for replays, count in replay_counts.items() if replays >= HOLD_AFTER):
        text = f"{format_quantity(often, 'message')} already failed again after {HOLD_AFTER} or more replays."
        checks.append(PreReplayCheck("warning", text))
    return checks


def check_planned_replay(
    rights: Rights, target: Broker, vhost: str, report: DryRun, found: ScanSelection | None
) -> list[PreReplayCheck]:
    """Return the checks that a previewed replay doesn't pass."""
    if not report.go:
        return []
    targets: Counter[str] = Counter()
    for way in report.go:
        targets.update(dict.fromkeys(way.queues, way.count))
    checks = check_scan_selection(rights, found.scan.broker, found, {}) if found else []
    metrics = _read_target_queue_metrics(rights, target, vhost, _rank_queues(targets)[:_NAMED], clock.now_ms())
    checks += _check_target_queues(targets, metrics)
    if not report.duplicates:
        checks += check_for_duplicate_deliveries(targets, sum(way.count for way in report.go))
    return [check for check in checks if check.tone != "ok"]


def _rank_queues(counts: Mapping[str, int]) -> list[str]:
    return [name for name, _ in Counter(counts).most_common() if name]


def _check_target_queues(counts: Mapping[str, int], metrics: Mapping[str, QueueMetrics]) -> list[PreReplayCheck]:
    names = _rank_queues(counts)
    checks = []
    for name in names[:_NAMED]:
        checks += check_target_queue(name, counts[name], metrics[name], is_only=len(counts) == 1)
    if others := names[_NAMED:]:
        text = f"Warren did not check {format_quantity(len(others), 'other target queue')}."
        checks.append(PreReplayCheck("unknown", text))
    return checks


def check_for_duplicate_deliveries(targets: Mapping[str, int], count: int) -> list[PreReplayCheck]:
    """`targets` has the number of messages that each queue would receive, and `count` is the number to replay."""
    if sum(targets.values()) <= count:
        return []
    text = "The replay reaches several queues, so some may get duplicates. To avoid this, replay to a single queue."
    return [PreReplayCheck("warning", text)]


def check_whether_failures_stopped(
    last_failure_s: int | None, scanned_ms: int, now_ms: int, growth: float, *, is_partial: bool = False
) -> PreReplayCheck:
    """`growth` is the dead-letter queue's growth in messages per minute."""
    if growth >= 1:
        return PreReplayCheck("warning", f"The dead-letter queue is growing by {formats.format_count(growth)}/min.")
    if last_failure_s is None:
        return PreReplayCheck(
            "unknown", "These messages have no timestamps, so Warren can’t tell whether failures have stopped."
        )
    last, scanned = (
        formats.format_time_with_seconds(at_ms, now_ms=now_ms) for at_ms in (last_failure_s * 1000, scanned_ms)
    )
    if scanned_ms - last_failure_s * 1000 < _QUIET_MS:
        return PreReplayCheck("warning", f"The cause may not be fixed yet. The last message failed at {last}.")
    if is_partial:
        return PreReplayCheck("unknown", "The peek did not reach the newest messages, so failures may be continuing.")
    return PreReplayCheck("ok", f"No failures between {last} and the peek at {scanned}.")


def check_target_queue(name: str, count: int, target: QueueMetrics, *, is_only: bool) -> list[PreReplayCheck]:
    """Check the consumers and the backlog of a queue that would receive `count` messages."""
    opening = (
        "Messages go to " if is_only else f"{format_quantity(count, 'message')} {'goes' if count == 1 else 'go'} to "
    )
    which = " only, which" if is_only else ", which"
    if not target.exists:
        return [PreReplayCheck("warning", "The target queue ", name, " was not found.")]
    if math.isnan(target.consumers):
        return [PreReplayCheck("unknown", opening, name, ". The number of consumers is unknown.")]
    if not target.consumers:
        consumers = PreReplayCheck("warning", opening, name, f"{which} has no consumers.")
    else:
        consumers = PreReplayCheck("ok", opening, name, f"{which} has {format_quantity(target.consumers, 'consumer')}.")
    return [consumers, _check_target_queue_backlog(name, count, target)]


def _check_target_queue_backlog(name: str, count: int, target: QueueMetrics) -> PreReplayCheck:
    if math.isnan(target.ready):
        return PreReplayCheck("unknown", "The backlog of ", name, " is unknown.")
    if not target.ready:
        return PreReplayCheck("ok", "", name, " has no backlog.")
    backlog = f" has a backlog of {format_quantity(target.ready, 'message')}."
    if not target.ack_rate > 0:
        return PreReplayCheck("warning", "", name, backlog)
    duration = formats.format_duration(max(1, count / target.ack_rate))
    added = f" Consumers will need about {duration} to process the replayed messages."
    return PreReplayCheck(
        "warning" if target.ready / target.ack_rate >= _LONG_WAIT_S else "ok", "", name, backlog + added
    )


def _read_target_queue_metrics(
    rights: Rights, broker: Broker, vhost: str, names: list[str], now_ms: int
) -> dict[str, QueueMetrics]:
    facts = next(iter(list_broker_states(rights, now_ms, [broker.pk])), None)
    if (
        facts is None
        or facts.snapshot is None
        or not facts.has_fresh_data
        or not rights.can_see_vhost(broker.pk, vhost)
    ):
        return dict.fromkeys(names, QueueMetrics())
    # Names come from message headers, and PostgreSQL rejects NUL.
    rows = BrokerObject.objects.filter(
        broker=broker, kind=Kind.QUEUE.value, vhost=vhost, name__in=[n for n in names if "\0" not in n], gone_ms=None
    )
    metrics = dict.fromkeys(names, QueueMetrics(exists=False))
    for name, slot in rows.values_list("name", "slot"):
        consumers, ready, ack_rate, growth = (
            get_metric_value(facts.snapshot, Kind.QUEUE, slot, metric) for metric in _METRICS
        )
        metrics[name] = QueueMetrics(consumers, ready, ack_rate, growth)
    return metrics
