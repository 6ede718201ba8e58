"""The columns of the queue list. To show another metric in the list, just add a column here."""

from collections.abc import Callable, Hashable, Sequence
from functools import partial
from typing import Any

import numpy as np

from brokers.core.text.queue_links import build_queue_list_url
from brokers.metrics.consumer_states.evidence import ConsumerStateMetrics
from brokers.status.queue_capacity import find_reached_length_limit
from brokers.status.text.overflow import describe_full_queue
from dashboard.common.lists.cell_cache import CellCache
from dashboard.common.lists.columns import StaticCell, Tag
from dashboard.common.metrics import cell_builders
from dashboard.common.metrics.metric_cells import build_drain_time_cell, build_growth_cell, build_lag_cell
from dashboard.common.queues.arrays import list_feature_abbreviations
from dashboard.common.queues.badges import DELETED, compute_urgency_sort_keys, get_alert_weights
from dashboard.common.queues.owners import get_owner_column
from dashboard.common.queues.queue_line import (
    COLLECTED_COLUMN,
    QueueColumn,
    QueueRowData,
    build_metric_column,
    build_metric_sort_function,
    build_text_sort_function,
    render_count_cell,
)
from dashboard.common.queues.state_names import STATE_BADGES, State
from dashboard.common.queues.states import WITH_EVIDENCE, explain_consumer_state, get_api_state_ranks, get_state_by_rank
from dashboard.common.queues.verdicts import FOUND_STATES
from dashboard.core.cells import Cell
from dashboard.core.sparkline import render_sparklines

_EVIDENCE = tuple(ConsumerStateMetrics.__dataclass_fields__)
_FEATURES = {
    "D": "Durable: survives a broker restart.",
    "AD": "Auto-delete: deleted when its last consumer unsubscribes.",
    "Excl": "Exclusive: deleted when its connection closes.",
}


def _list_state_inputs(lines: Sequence[QueueRowData]) -> list[Hashable]:
    """Return what each row's state cell depends on. Failures and message loss also depend on other queues."""
    rows, chosen = lines[0].rows, np.array([line.row for line in lines])
    metrics = np.array([rows.get_metric(name)[chosen] for name in (*_EVIDENCE, "consumer_state", "message_bytes")]).T
    return [
        None if line.state in FOUND_STATES else (own.tobytes(), line.state, line.badges, line.queue.detail)
        for line, own in zip(lines, metrics, strict=True)
    ]


def _has_problem(line: QueueRowData) -> bool:
    is_detected = line.part.verdicts.get(line.queue.slot).state is not None
    return is_detected or bool(get_alert_weights(line.rows)[line.row] > 0)


def _render_sparkline_cells(lines: Sequence[QueueRowData]) -> list[Cell]:
    values = np.array([line.past for line in lines])
    return [Cell(spark=paths) for paths in render_sparklines(values, [50] * len(lines), [True] * len(lines))]


def _render_state_cell(line: QueueRowData) -> Cell:
    worst, *others = line.badges
    if worst is DELETED:
        return Cell(text=worst.word, state=worst.icon, exact=worst.says)
    reported = line.detail.state
    judged = line.state in WITH_EVIDENCE or (line.state is State.UNKNOWN and not np.isnan(line.get_metric("ready")))
    tip = _explain_consumer_state(line) if judged else STATE_BADGES[line.state].says
    if line.state in FOUND_STATES:
        tip = line.part.verdicts.describe(line.part.snapshot, line.queue.slot) or tip
    if line.state in {State.OK, State.IDLE} and reported and reported != "running":
        tip = f"{tip} RabbitMQ reports the state “{reported}”."
    also = "".join(f"{badge.word}. " for badge in others)
    return Cell(text=worst.word, state=worst.icon, exact=f"{also}{tip}")


def _explain_consumer_state(line: QueueRowData) -> str:
    signs = ConsumerStateMetrics(*map(line.get_metric, _EVIDENCE))
    no_more = describe_full_queue(find_reached_length_limit(line.detail, signs.ready, line.get_metric("message_bytes")))
    return explain_consumer_state(line.get_metric("consumer_state"), signs, line.detail, no_more)


def _render_lag_cell(line: QueueRowData) -> Cell:
    return build_lag_cell(
        line.get_metric("time_lag"), line.get_metric("lag_source"), line.explain_why_metric_is_unknown("time_lag")
    )


def _render_percent_cell(line: QueueRowData, name: str) -> Cell:
    value = line.get_metric(name)
    why = _explain_why_percentage_is_unknown(name, line) if np.isnan(value) else ""
    return cell_builders.build_percent_cell(value, why)


def _explain_why_percentage_is_unknown(name: str, line: QueueRowData) -> str:
    if name == "redeliver_ratio" and line.get_metric("deliver_rate") == 0:
        return "No messages are being delivered."
    if name == "prefetch_used" and line.get_metric("consumers") == 0:
        return "The queue has no consumers."
    if (
        name == "prefetch_used"
        and np.isnan(line.get_metric("prefetch"))
        and not line.part.unknown.get("queue.prefetch")
    ):
        return "The consumers have no prefetch limit, or have only just subscribed."
    return line.explain_why_metric_is_unknown(name)


def _render_size_cell(line: QueueRowData, name: str) -> Cell:
    return cell_builders.build_size_cell(line.get_metric(name), line.explain_why_metric_is_unknown(name))


def _render_features_cell(line: QueueRowData) -> StaticCell:
    arguments = ", ".join(f"{name}: {value}" for name, value in list(line.detail.arguments.items())[:12])
    return StaticCell(
        tags=tuple(Tag(text, _FEATURES.get(text, arguments)) for text in list_feature_abbreviations(line.detail))
    )


def _build_simple_column(
    key: str, head: str, says: str, draw: Callable[[QueueRowData, str], Cell], css: str = "", *, usual: bool = True
) -> QueueColumn:
    return build_metric_column(key, head, says, lambda line: draw(line, key), css=css, usual=usual)


def _build_rate_column(key: str, head: str, says: str, css: str, *, usual: bool = True) -> QueueColumn:
    name = f"{key}_rate"

    def render_cell(line: QueueRowData) -> Cell:
        if key == "publish" and line.get_metric(name) == 0 and line.detail.dead_letters_of:
            why = "RabbitMQ doesn’t count dead-lettered messages as published."
            return cell_builders.build_rate_cell(np.nan, why, unit=False)
        why = line.explain_why_metric_is_unknown(name)
        return cell_builders.build_rate_cell(line.get_metric(name), why, unit=False)

    return build_metric_column(
        key,
        head,
        says,
        render_cell,
        measure=name,
        api=name,
        unit="/s",
        css=css,
        usual=usual,
        depends_on=lambda line: bool(line.detail.dead_letters_of),
    )


def _build_text_column(key: str, head: str, says: str, css: str, **more: Any) -> QueueColumn:
    def render_cell(line: QueueRowData) -> StaticCell:
        if key == "broker":
            return StaticCell(line.broker, build_queue_list_url(line.broker_id), production=line.part.production)
        return StaticCell(line.get_text_field(key))

    return QueueColumn(
        key=key, head=head, says=says, order=build_text_sort_function(key), plain=render_cell, css=css, **more
    )


_flag = partial(QueueColumn, kind=bool | None)
_ALL: tuple[QueueColumn, ...] = (
    QueueColumn(
        key="name",
        head="Queue",
        says="Queue name",
        order=build_text_sort_function("name"),
        value=lambda line: line.queue.name,
    ),
    _build_text_column("vhost", "Vhost", "The queue’s vhost", "m0", value=lambda line: line.queue.vhost),
    _build_text_column("broker", "Broker", "The queue’s broker", "p2", several=True),
    QueueColumn(
        key="owner",
        head="Owner",
        says="The team that owns the queue",
        order=lambda rows: get_owner_column(rows).get_sort_keys(),
        plain=lambda line: StaticCell(team=get_owner_column(line.rows).get_text(line.row)),
        css="p3",
    ),
    _build_text_column(
        "type", "Type", "Classic, quorum or stream", "p2", value=lambda line: line.detail.type, kind=str | None
    ),
    QueueColumn(
        key="features",
        head="Features",
        says="D: durable, AD: auto-delete, Excl: exclusive, args: declared with arguments",
        order=build_text_sort_function("features"),
        plain=_render_features_cell,
        css="p4",
    ),
    _flag(key="durable", value=lambda line: line.detail.durable),
    _flag(key="auto_delete", value=lambda line: line.detail.auto_delete),
    _flag(key="exclusive", value=lambda line: line.detail.exclusive),
    _build_text_column(
        "policy",
        "Policy",
        "Policy that applies to the queue",
        "p4",
        usual=False,
        value=lambda line: line.detail.policy,
        kind=str | None,
    ),
    QueueColumn(
        key="is_dlq",
        says="Whether other queues dead-letter to this queue.",
        value=lambda line: bool(line.detail.dead_letters_of),
        kind=bool,
    ),
    QueueColumn(
        key="named_like_dlq",
        says="Whether the queue is named like a dead-letter queue.",
        value=lambda line: line.detail.named_like_dlq,
        kind=bool,
    ),
    _build_text_column("node", "Node", "Node that hosts the queue or its leader replica", "p4", usual=False),
    QueueColumn(
        key="state",
        head="State",
        says="The queue’s most serious condition",
        order=compute_urgency_sort_keys,
        falls=True,
        cells=CellCache(_render_state_cell, _list_state_inputs),
        under=True,
        value=lambda line: get_state_by_rank(int(get_api_state_ranks(line.rows)[line.row])),
        kind=State,
        css="m0",
    ),
    _build_simple_column("ready", "Ready", "Messages ready for delivery", render_count_cell),
    QueueColumn(
        key="spark",
        head="Ready, 1 h",
        says="Ready messages over the last hour",
        cells=_render_sparkline_cells,
        field=lambda line: "dead.spark" if line.detail.is_dead_letter_queue else "ready.spark",
        css="m0",
    ),
    QueueColumn(
        key="collected_count",
        head="Archived",
        says="Dead letters that following moved to the archive, and that are still there",
        order=build_metric_sort_function("collected"),
        falls=True,
        cell=lambda line: Cell(text="") if line.collected is None else render_count_cell(line, "collected"),
        css="num m0",
    ),
    # Lag matters most after the backlog, so it stays visible on phones.
    build_metric_column(
        "time_lag",
        "Lag",
        "Consumer lag: the age of the oldest ready or unacked message",
        _render_lag_cell,
        depends_on=lambda line: line.get_metric("lag_source"),
    ),
    QueueColumn(key="lag_source", measure="lag_source"),
    _build_simple_column("consumers", "Consumers", "Number of consumers", render_count_cell, "p2"),
    QueueColumn(key="consumer_state", measure="consumer_state"),
    _build_simple_column("unacked", "Unacked", "Messages delivered and not yet acknowledged", render_count_cell, "p3"),
    _build_simple_column("total", "Total", "Ready and unacknowledged messages", render_count_cell, "p4", usual=False),
    _build_rate_column("publish", "In", "Messages published to the queue per second", "m0"),
    _build_rate_column("deliver", "Deliver", "Messages delivered per second, including redeliveries", "p4"),
    _build_rate_column("ack", "Out", "Messages acknowledged per second", "m0"),
    build_metric_column(
        "growth",
        "Growth",
        "Backlog growth over the last minute",
        lambda line: build_growth_cell(line.get_metric("growth"), line.explain_why_metric_is_unknown("growth")),
        unit="/min",
        usual=False,
    ),
    build_metric_column(
        "drain_time",
        "Empty in",
        "Time until the queue is empty at the current rate",
        lambda line: build_drain_time_cell(
            line.get_metric("drain_time"), line.explain_why_metric_is_unknown("drain_time")
        ),
        css="p4",
    ),
    _build_rate_column("redeliver", "Redeliver", "Messages redelivered per second", "p4", usual=False),
    _build_simple_column(
        "redeliver_ratio",
        "Redelivered",
        "Percentage of deliveries that are redeliveries",
        _render_percent_cell,
        usual=False,
    ),
    _build_simple_column(
        "prefetch_used",
        "Prefetch",
        "Percentage of the prefetch limit in use. At 100%, deliveries pause until consumers ack.",
        _render_percent_cell,
        usual=False,
    ),
    _build_simple_column(
        "capacity",
        "Consumer capacity",
        "Percentage of time that the queue could deliver to consumers immediately",
        _render_percent_cell,
        usual=False,
    ),
    _build_simple_column("message_bytes", "Bytes", "Size of all message bodies", _render_size_cell, usual=False),
    _build_simple_column("memory", "Memory", "Memory used by the queue’s process", _render_size_cell, usual=False),
    _build_simple_column(
        "failure_ratio", "Failed", "Percentage of recent attempts that failed", _render_percent_cell, usual=False
    ),
    QueueColumn(
        key="has_problem",
        says="Whether the queue has a detected problem or a firing alert, whatever its `state`.",
        value=_has_problem,
        kind=bool,
    ),
    COLLECTED_COLUMN,
)
COLUMNS = {column.key: column for column in _ALL}
# The columns that the user can hide.
CHOOSABLE = tuple(column.key for column in _ALL if column.head and column.key != "name")


def serialize_column_selection(chosen: Sequence[str], before: str, *, several: bool) -> str:
    """Return the selected columns as a comma-separated string, or "" if they are the defaults.

    `before` is the previously saved string. Columns that can't be selected on the current page, such as Broker in a
    single-broker list, stay as they were in `before`.
    """
    offered = {key for key in CHOOSABLE if several or not COLUMNS[key].several}
    usual = {key for key in CHOOSABLE if COLUMNS[key].usual}
    others = (set(before.split(",")) if before else usual) - offered
    kept = (offered & set(chosen)) | (others & set(CHOOSABLE))
    return "" if kept == usual else ",".join(key for key in CHOOSABLE if key in kept)
