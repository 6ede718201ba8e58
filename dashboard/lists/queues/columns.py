"""The columns of the list of queues. A new measure is a new entry here, and nothing else."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial

import numpy as np

from brokers.health.queue_capacity import full
from brokers.lag.consumer_evidence import QueueSigns
from dashboard.cells import Cell
from dashboard.lists.columns import Plain, Tag
from dashboard.lists.queue_line import QueueColumn, QueueLine, by_text, count, figure
from dashboard.queries.figures import cell_of
from dashboard.queries.figures.measure_cells import drain_cell, growth_cell, lag_cell
from dashboard.queries.queues.addresses import queues_url
from dashboard.queries.queues.arrays import features
from dashboard.queries.queues.badges import DELETED, row_badges, urgency
from dashboard.queries.queues.capacity_words import full_text
from dashboard.queries.queues.states import STATE_BADGES, WITH_EVIDENCE, State, seen_from

_EVIDENCE = tuple(QueueSigns.__dataclass_fields__)
_FEATURES = {
    "D": "Durable: survives a broker restart.",
    "AD": "Auto-delete: deleted when its last consumer unsubscribes.",
    "Excl": "Exclusive: deleted when its connection closes.",
}


def _state(line: QueueLine) -> Cell:
    worst, *others = row_badges(line.rows, line.row)
    if worst is DELETED:
        return Cell(text=worst.word, state=worst.icon, exact=worst.says)
    reported = line.detail.state
    judged = line.state in WITH_EVIDENCE or (line.state is State.UNKNOWN and not np.isnan(line.figure("ready")))
    tip = _evidence(line) if judged else STATE_BADGES[line.state].says
    if line.state in {State.OK, State.IDLE} and reported and reported != "running":
        tip = f"{tip} RabbitMQ reports the state “{reported}”."
    also = "".join(f"{badge.word}. " for badge in others)
    return Cell(text=worst.word, state=worst.icon, exact=f"{also}{tip}")


def _evidence(line: QueueLine) -> str:
    """Say what the state of its consumers was seen from."""
    signs = QueueSigns(**{name: line.figure(name) for name in _EVIDENCE})
    lost = line.part.lost.get(line.queue.slot, 0.0)
    no_more = full_text(full(line.detail, signs.ready, line.figure("message_bytes"), loses=lost > 0), lost)
    return seen_from(line.figure("consumer_state"), signs, line.detail, no_more)


def _lag(line: QueueLine) -> Cell:
    return lag_cell(line.figure("time_lag"), line.figure("lag_source"), line.why("time_lag"))


def _share(line: QueueLine, name: str) -> Cell:
    value = line.figure(name)
    return cell_of.percent(value, _unknown_share(name, line) if np.isnan(value) else "")


def _unknown_share(name: str, line: QueueLine) -> str:
    if name == "redeliver_ratio" and line.figure("deliver_rate") == 0:
        return "No messages are being delivered."
    if name == "prefetch_used" and line.figure("consumers") == 0:
        return "The queue has no consumers."
    if name == "prefetch_used" and np.isnan(line.figure("prefetch")) and not line.part.unknown.get("queue.prefetch"):
        return "The consumers have no prefetch limit, or have only just subscribed."
    return line.why(name)


def _size(line: QueueLine, name: str) -> Cell:
    return cell_of.size(line.figure(name), line.why(name))


def _features(line: QueueLine) -> Plain:
    """A queue's features as tags; arguments are listed in the tip."""
    arguments = ", ".join(f"{name}: {value}" for name, value in list(line.detail.arguments.items())[:12])
    return Plain(tags=tuple(Tag(text, _FEATURES.get(text, arguments)) for text in features(line.detail)))


def _measured(
    key: str, head: str, says: str, draw: Callable[[QueueLine, str], Cell], css: str = "", *, usual: bool = True
) -> QueueColumn:
    return figure(key, head, says, lambda line: draw(line, key), css=css, usual=usual)


def _rate(key: str, head: str, says: str, css: str, *, usual: bool = True) -> QueueColumn:
    name = f"{key}_rate"

    def draw(line: QueueLine) -> Cell:
        if key == "publish" and line.figure(name) == 0 and line.detail.dead_letters_of:
            return cell_of.rate(np.nan, "RabbitMQ doesn’t count dead-lettered messages as published.", unit=False)
        return cell_of.rate(line.figure(name), line.why(name), unit=False)

    return figure(key, head, says, draw, measure=name, api=name, unit="/s", css=css, usual=usual)


def _text(key: str, head: str, says: str, css: str, **more: object) -> QueueColumn:
    def draw(line: QueueLine) -> Plain:
        if key == "broker":
            return Plain(line.broker, queues_url(line.broker_id), production=line.part.production)
        return Plain(line.text(key))

    return QueueColumn(key=key, head=head, says=says, order=by_text(key), plain=draw, css=css, **more)  # type: ignore[arg-type]


_flag = partial(QueueColumn, kind=bool | None)
_ALL: tuple[QueueColumn, ...] = (
    QueueColumn(key="name", head="Queue", says="Queue name", order=by_text("name"), value=lambda line: line.queue.name),
    _text("vhost", "Vhost", "The queue’s vhost", "m0", value=lambda line: line.queue.vhost),
    _text("broker", "Broker", "The queue’s broker", "p2", several=True),
    _text("type", "Type", "Classic, quorum or stream", "p2", value=lambda line: line.detail.type, kind=str | None),
    QueueColumn(
        key="features",
        head="Features",
        says="D: durable, AD: auto-delete, Excl: exclusive, args: declared with arguments",
        order=by_text("features"),
        plain=_features,
        css="p4",
    ),
    _flag(key="durable", value=lambda line: line.detail.durable),
    _flag(key="auto_delete", value=lambda line: line.detail.auto_delete),
    _flag(key="exclusive", value=lambda line: line.detail.exclusive),
    _text(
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
    _text("node", "Node", "Node that hosts the queue or its leader replica", "p4", usual=False),
    QueueColumn(
        key="state",
        head="State",
        says="The queue’s most serious condition",
        order=urgency,
        falls=True,
        cell=_state,
        under=True,
        value=lambda line: line.state,
        kind=State,
        css="m0",
    ),
    _measured("ready", "Ready", "Messages ready for delivery", count),
    QueueColumn(
        key="spark",
        head="Ready, 1 h",
        says="Ready messages over the last hour",
        cell=lambda line: cell_of.spark(line.past, floor=50),
        field=lambda line: "dead.spark" if line.detail.holds_letters else "ready.spark",
        css="m0",
    ),
    # These two matter most beside the backlog: they stay where the screen is narrow.
    figure("time_lag", "Lag", "Consumer lag: the age of the oldest ready or unacked message", _lag, css="p2"),
    QueueColumn(key="lag_source", measure="lag_source"),
    _measured("consumers", "Consumers", "Number of consumers", count, "p2"),
    QueueColumn(key="consumer_state", measure="consumer_state"),
    _measured("unacked", "Unacked", "Messages delivered and not yet acknowledged", count, "p3"),
    _measured("total", "Total", "Ready and unacknowledged messages", count, "p4", usual=False),
    _rate("publish", "In", "Messages published to the queue per second", "m0"),
    _rate("deliver", "Deliver", "Messages delivered per second, including redeliveries", "p4"),
    _rate("ack", "Out", "Messages acknowledged per second", "m0"),
    figure(
        "growth",
        "Growth",
        "Backlog growth over the last minute",
        lambda line: growth_cell(line.figure("growth"), line.why("growth")),
        unit="/min",
        usual=False,
    ),
    figure(
        "drain_time",
        "Empty in",
        "Time until the queue is empty at the current rate",
        lambda line: drain_cell(line.figure("drain_time"), line.why("drain_time")),
        css="p4",
    ),
    _rate("redeliver", "Redeliver", "Messages redelivered per second", "p4", usual=False),
    _measured("redeliver_ratio", "Redelivered", "Percentage of deliveries that are redeliveries", _share, usual=False),
    _measured(
        "prefetch_used",
        "Prefetch",
        "Percentage of the prefetch limit in use. At 100%, deliveries pause until consumers ack.",
        _share,
        usual=False,
    ),
    _measured(
        "capacity",
        "Consumer capacity",
        "Percentage of time that the queue could deliver to consumers immediately",
        _share,
        usual=False,
    ),
    _measured("message_bytes", "Bytes", "Size of all message bodies", _size, usual=False),
    _measured("memory", "Memory", "Memory used by the queue’s process", _size, usual=False),
)
COLUMNS = {column.key: column for column in _ALL}
# What may be left out.
CHOOSABLE = tuple(column.key for column in _ALL if column.head and column.key != "name")


def columns_to_keep(chosen: Sequence[str], before: str, *, several: bool) -> str:
    """Return the columns that a person chose, as they are kept; empty where these are the usual ones.

    The list of one broker does not offer the columns that tell brokers apart: there they stay as they were.
    """
    offered = {key for key in CHOOSABLE if several or not COLUMNS[key].several}
    usual = {key for key in CHOOSABLE if COLUMNS[key].usual}
    others = (set(before.split(",")) if before else usual) - offered
    kept = (offered & set(chosen)) | (others & set(CHOOSABLE))
    return "" if kept == usual else ",".join(key for key in CHOOSABLE if key in kept)
