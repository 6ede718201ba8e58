"""The Overview tab of a queue: its status, metrics and definition."""

import datetime as dt
import math
from dataclasses import dataclass, replace
from functools import cached_property, partial

import numpy as np

from brokers.core.text import formats
from brokers.detection.detectors.consumers import CONSUMER_STATES
from brokers.findings.current import get_current_findings
from brokers.metrics.collected import get_value_with_collected
from brokers.metrics.consumer_states.evidence import ConsumerStateMetrics
from brokers.metrics.series.collected import COLLECTED_TOTAL, include_collected
from brokers.metrics.series.metrics import Kind
from brokers.status.queue_capacity import find_reached_length_limit
from brokers.status.text.overflow import describe_full_queue
from brokers.status.text.work import describe_work, get_queue_work
from dashboard.accounts.rights import Rights
from dashboard.charts.queries.deferred_markers import build_marker_version_cells
from dashboard.charts.queries.series import ChartTarget, read_chart_series
from dashboard.charts.queries.usual import build_usual_range_captions
from dashboard.common.metrics import cell_builders
from dashboard.common.metrics.facts import VisibleBrokerState
from dashboard.common.queues.definition import DefinitionRow, SettingRow, build_definition_rows, build_setting_rows
from dashboard.common.queues.states import determine_queue_state
from dashboard.common.queues.verdicts import NO_VERDICT
from dashboard.common.queues.visible_queue import VisibleQueue
from dashboard.core.cells import Cell, Cells, ChartPoints, View, hash_static_content
from dashboard.core.time_range.window import Window
from dashboard.queues.queries import metric_tiles
from dashboard.queues.queries import state as queue_state
from dashboard.queues.queries.alert_rules import QueueThreshold, list_queue_thresholds
from dashboard.queues.queries.current_metrics import CLOSED, CurrentMetrics, read_current_metrics
from dashboard.queues.queries.dead_letter_queues import DeadLetterQueue, find_dead_letter_queues
from dashboard.queues.queries.outcomes import OUTCOME_LABELS, build_outcome_cells
from dashboard.queues.queries.state import QueueContext, QueueStateSummary, StateWithMetrics
from dashboard.queues.queries.status import QueueStatus, build_queue_status
from dashboard.timeline.queries import Event


@dataclass(frozen=True)
class QueuePage:
    """The data for the queue page. Times are in the user's time zone."""

    queue: VisibleQueue
    standing: QueueStateSummary
    status: QueueStatus
    dead_letter_queues: tuple[DeadLetterQueue, ...]
    command: str
    grant_instructions: str
    cells: Cells
    thresholds: tuple[QueueThreshold, ...]

    @property
    def facts(self) -> VisibleBrokerState:
        return self.queue.facts

    @property
    def key(self) -> str:
        """The prefix that identifies this queue's values in live updates."""
        return self.queue.key

    @property
    def definition_rows(self) -> tuple[DefinitionRow, ...]:
        why = CLOSED if self.queue.closed else "Waiting for data from the broker."
        nodes = [node.name for node in self.facts.nodes]
        return build_definition_rows(
            self.queue.detail, sees_all_vhosts=self.facts.sees_all_vhosts, why=why, nodes=nodes
        )

    @property
    def non_default_settings(self) -> list[SettingRow]:
        """The settings that come from arguments and policies."""
        every = build_setting_rows(self.queue.detail, self.facts.version.split(" ")[0])
        return [setting for setting in every if not setting.is_default]

    @cached_property
    def work(self) -> tuple[str, str]:
        """The queue's work pattern, and how Warren knows it."""
        return describe_work(get_queue_work(self.facts.snapshot, self.queue.slot))

    @property
    def outcome_labels(self) -> dict[str, str]:
        """The rows of the Message outcomes card. Messages don't leave a stream, so it has none."""
        return {} if self.queue.gone_ms or self.queue.detail.type == "stream" else OUTCOME_LABELS

    def build_live_view(self, points: dict[str, ChartPoints], markers: tuple[Event, ...]) -> View:
        cells = self.cells | build_marker_version_cells(markers)
        at_ms = self.facts.at_ms or 0
        return View(cells=cells, charts=points, at_ms=at_ms, shape=self.static_content_hash, is_stale=self.queue.stale)

    @property
    def static_content_hash(self) -> str:
        """A hash of the content that isn't updated live. If the hash changes, the page is rendered again."""
        queue = self.queue
        own = (
            queue.slot,
            queue.stale,
            queue.gone_ms,
            queue.closed,
            queue.is_collected,
            queue.detail,
            self.dead_letter_queues,
        )
        return hash_static_content(own, self.status.badge_shape, self.status.lines, self.thresholds)


def build_queue_page(
    rights: Rights, queue: VisibleQueue, zone: dt.tzinfo, now_ms: int, *, only_first_screen: bool = False
) -> QueuePage:
    """Build the data for a queue's page. The first screen lacks the message outcomes and the footer's evidence."""
    facts = queue.facts
    gone = queue.gone_ms is not None
    anchor = facts.at_ms if facts.at_ms and not facts.has_fresh_data else now_ms
    hour = read_chart_series(
        ChartTarget(facts.id, Kind.QUEUE, (queue.slot,), metric_tiles.STRIP_METRICS),
        _build_recent_time_window(anchor, metric_tiles.STRIP_MS, metric_tiles.STRIP_STEP_MS),
    )
    figures = read_current_metrics(queue, metric_tiles.METRICS)
    around = QueueContext(
        broker=facts.name,
        stale=queue.stale,
        stale_since=formats.format_time_with_seconds(facts.failing_since_ms, zone) if facts.failing_since_ms else "",
        figures_of=formats.format_time_with_seconds(facts.at_ms, zone) if facts.at_ms else "",
        gone_at=formats.format_time_with_seconds(queue.gone_ms, zone) if queue.gone_ms else "",
        closed=queue.closed,
        full=_describe_overflow(queue, figures),
        failure=queue.verdicts.describe(facts.snapshot, queue.slot),
        no_figures=figures.no_figures,
        is_new=queue.is_new,
        is_purged=queue.is_purged,
        collected=figures.now["collected"],
    )
    state = _determine_state_and_its_metrics(queue, figures)
    polls = queue_state.PollCounts(0, 0) if only_first_screen else _count_recent_polls(queue, anchor, zone)
    standing = queue_state.summarize_queue_state(queue.detail, around, state, polls)
    at = f"As of {formats.format_time_with_seconds(facts.at_ms, zone)}" if queue.stale and facts.at_ms else ""
    status = build_queue_status(rights, queue, standing, now_ms)
    # A problem can begin later than its queue's state, and two start times would contradict each other.
    needs_start_time = not only_first_screen and not any(line.since for line in status.lines)
    if needs_start_time and (lasts := _format_start_time(queue, figures, zone)):
        standing = queue_state.summarize_queue_state(queue.detail, replace(around, lasts=lasts), state, polls)
    targets = find_dead_letter_queues(queue)
    cells: Cells = {
        **status.cells,
        **({} if only_first_screen else build_outcome_cells(queue, figures)),
        **_build_dead_letter_count_tile(queue, targets),
        **_build_collected_tile(queue),
        **metric_tiles.build_metric_tile_values(
            queue.key,
            figures,
            hour,
            at="" if gone else at,
            past=queue.stale or gone,
            stream=queue.detail.type == "stream",
            zone=zone,
        ),
        f"{queue.key}.state": Cell(text=status.badges[0].word, state=status.badges[0].icon),
        "page.says": Cell(text=standing.description),
        "page.evidence": Cell(text=standing.evidence, hidden=not standing.evidence),
    }
    if not (queue.stale or gone or queue.is_collected):
        cells |= _build_usual_range_captions(queue, now_ms)
    ack_caption = f"{queue.key}.ack.detail"
    if queue.verdict != NO_VERDICT and cells[ack_caption].text == metric_tiles.RATES_MATCH:
        # Nearly equal rates can hide a steady loss.
        cells[ack_caption] = Cell(text="")
    if queue.detail.dead_letters_of:
        # RabbitMQ doesn't count dead letters as published, so a growing dead-letter queue shows 0/s.
        cells[f"{queue.key}.publish.detail"] = Cell(text="Excludes dead letters")
    return QueuePage(
        queue=queue,
        standing=standing,
        status=status,
        dead_letter_queues=targets,
        command=facts.build_grant_command(queue.vhost) if queue.closed else "",
        grant_instructions=facts.describe_hosted_grant(queue.vhost) if queue.closed else "",
        cells=cells,
        thresholds=list_queue_thresholds(rights, queue, now_ms),
    )


def build_live_queue_numbers(queue: VisibleQueue) -> View | None:
    """Return the tiles' numbers, unless they are outdated and make no sense without the status."""
    if queue.stale or queue.gone_ms is not None:
        return None
    figures = read_current_metrics(queue, metric_tiles.NUMBERS)
    return View(metric_tiles.build_tile_numbers(queue.key, figures, is_stale=False), at_ms=queue.facts.at_ms or 0)


def _count_recent_polls(queue: VisibleQueue, end_ms: int, zone: dt.tzinfo) -> queue_state.PollCounts:
    lately = read_chart_series(
        ChartTarget(queue.facts.id, Kind.QUEUE, (queue.slot,), queue_state.EVIDENCE_METRICS),
        _build_recent_time_window(end_ms, queue_state.EVIDENCE_MS, 1_000),
    )
    times = lately.times_ms[~np.isnan(lately.values["ready"])]
    since = formats.format_time_with_seconds(int(times[0]), zone) if len(times) else ""
    return queue_state.count_recent_polls(lately, since)


def _build_usual_range_captions(queue: VisibleQueue, now_ms: int) -> Cells:
    """Return a caption with the usual range of each metric that has enough history."""
    tiles = {"ready": "ready", "time_lag": "lag", "publish_rate": "publish"}
    captions = build_usual_range_captions(ChartTarget(queue.facts.id, Kind.QUEUE, (queue.slot,), tuple(tiles)), now_ms)
    return {f"{queue.key}.{tiles[metric]}.detail": Cell(text=text) for metric, text in captions.items()}


def _build_dead_letter_count_tile(queue: VisibleQueue, targets: tuple[DeadLetterQueue, ...]) -> Cells:
    facts = queue.facts
    if not targets or facts.snapshot is None:
        return {}
    slots = tuple(target.slot for target in targets)
    read_hour = partial(facts.snapshot.build_sparklines, Kind.QUEUE, np.array(slots, dtype=np.uint32))
    hour = include_collected(read_hour, "ready").sum(axis=0)
    ready = sum(get_value_with_collected(facts.snapshot, Kind.QUEUE, slot, "ready") for slot in slots)
    where = (
        formats.isolate_bidi_text(targets[0].name) if len(targets) == 1 else formats.format_queue_count(len(targets))
    )
    return {
        f"{queue.key}.dead": cell_builders.build_count_cell(ready, cell_builders.explain_missing_data(facts)),
        f"{queue.key}.dead.spark": cell_builders.build_sparkline_cell(hour, floor=50),
        f"{queue.key}.dead.detail": Cell(text=f"In {where}"),
    }


def _build_collected_tile(queue: VisibleQueue) -> Cells:
    snapshot = queue.facts.snapshot
    if snapshot is None or not queue.is_collected:
        return {}
    [hour] = snapshot.build_sparklines(Kind.QUEUE, np.array([queue.slot], dtype=np.uint32), COLLECTED_TOTAL)
    return {
        f"{queue.key}.collected": cell_builders.build_count_cell(queue.get_metric("collected"), ""),
        f"{queue.key}.collected.spark": cell_builders.build_sparkline_cell(hour, floor=50),
        f"{queue.key}.collected.detail": Cell(text="In Warren’s archive"),
    }


def _build_recent_time_window(end_ms: int, span_ms: int, step_ms: int) -> Window:
    # Give the window a range name, so that its series is cached and extended.
    return Window((end_ms - span_ms) // step_ms * step_ms, end_ms, step_ms, "strip")


def _describe_overflow(queue: VisibleQueue, figures: CurrentMetrics) -> str:
    now = figures.now
    return describe_full_queue(find_reached_length_limit(queue.detail, now["ready"], now["message_bytes"]))


def _format_start_time(queue: VisibleQueue, figures: CurrentMetrics, zone: dt.tzinfo) -> str:
    if queue.stale or queue.is_stalled_by_warren:
        return ""
    for one in get_current_findings(queue.facts.id).by_queue.get((queue.vhost, queue.name), ()):
        if one.onset_ms and CONSUMER_STATES[one.code] == figures.now["consumer_state"]:
            return f"since {'before ' if one.began_before else ''}{formats.format_time_of_day(one.onset_ms, zone)}"
    return ""


def _determine_state_and_its_metrics(queue: VisibleQueue, figures: CurrentMetrics) -> StateWithMetrics:
    now = {**figures.now, "consumer_state": math.nan} if queue.is_stalled_by_warren else figures.now
    signs = ConsumerStateMetrics(**{name: now[name] for name in ConsumerStateMetrics.__dataclass_fields__})
    state = determine_queue_state(queue.detail, now, found=queue.verdict.state)
    return StateWithMetrics(state, now["consumer_state"], signs)
