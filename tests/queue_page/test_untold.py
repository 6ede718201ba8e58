"""Why a figure of a queue is unknown, where the queue is the reason."""

from __future__ import annotations

import math
from collections.abc import Callable

from brokers.registry.details import QueueDetail
from dashboard.queries.queues.why_unknown import why_queue
from tests.support.cases import all_cases

QUORUM = QueueDetail(type="quorum", state="running")


def known(**figures: float) -> Callable[[str], float]:
    return lambda name: figures.get(name, math.nan)


@all_cases(
    ("detail", "name", "figures", "says"),
    [
        (QUORUM, "publish_rate", {}, "no node reports its metrics"),
        (QueueDetail(type="classic", state="down"), "ready", {}, "The queue is down"),
        (QueueDetail(type="rabbit_mqtt_qos0_queue", state="running"), "ready", {}, "MQTT QoS 0"),
        (QueueDetail(), "ready", {}, ""),
        (QUORUM, "ready", {"unacked": 3}, "incomplete or negative"),
        (QUORUM, "memory", {"unacked": 3}, ""),
        (QUORUM, "capacity", {"ready": 0, "unacked": 0}, "since RabbitMQ 4.3"),
    ],
)
def test_it_says_why_a_queue_tells_no_figure(
    detail: QueueDetail, name: str, figures: dict[str, float], says: str
) -> None:
    said = why_queue(detail, name, known(**figures), (4, 3))
    assert says in said
    assert bool(said) is bool(says)


def test_capacity_is_only_missing_for_now_before_4_3() -> None:
    assert why_queue(QUORUM, "capacity", known(ready=0, unacked=0), (4, 2)) == ""
