"""Queue-specific reasons for an unknown metric."""

import math
from collections.abc import Callable

from brokers.registry.details import QueueDetail
from dashboard.common.queues.unknown_metrics import explain_why_queue_metric_is_unknown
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
def test_page_explains_why_a_metric_is_unknown(
    detail: QueueDetail, name: str, figures: dict[str, float], says: str
) -> None:
    said = explain_why_queue_metric_is_unknown(detail, name, known(**figures), (4, 3))
    assert says in said
    assert bool(said) is bool(says)


def test_consumer_capacity_caveat_is_omitted_on_rabbitmq_4_2() -> None:
    assert explain_why_queue_metric_is_unknown(QUORUM, "capacity", known(ready=0, unacked=0), (4, 2)) == ""
