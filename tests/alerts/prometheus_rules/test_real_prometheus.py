"""Prometheus and Warren monitor the same broker. Original and converted rules must fire for the same objects."""

import pika
import pytest
import requests

from brokers.alerts.evaluation.evaluate import evaluate_rules
from brokers.alerts.files.import_file import prepare_import
from brokers.alerts.files.rule_import import import_rules
from brokers.alerts.models import Alert
from tests.alerts.prometheus_rules.test_conversion import expand
from tests.brokers.polling.conftest import read, register, tick
from tests.support.rabbitmq.own_broker import run_own_broker
from tests.support.rabbitmq.versions import VERSIONS, list_selected_versions
from tests.support.waiting import scale_timeout, wait_until

__all__ = ["read", "tick"]
pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True), pytest.mark.timeout(420)]
DEPTHS = {"orders": 10, "orders.dlq": 9, "ordersXdlq": 11, "a*": 1, "ab": 2, "empty": 0, "stream": 30}
FIRING = [
    *(f'READY{{queue=~"orders.*"}} {operator} {level}' for operator in (">", ">=", "<", "<=") for level in (10, 9.5)),
    *(f"READY{{queue=~`{regex}`}} > 0" for regex in ("orders.dlq", r".*\.dlq", "^(ab|orders)$", r"orders(\.dlq)?")),
    'READY{queue="a*"} != 0',
    "READY == 0",
    "2 * 5 < READY",
    "100 - READY * 10 >= 10",
    "READY > 10 or R_queue_messages_unacked > 0",
    "READY + R_queue_messages_unacked >= 2",
    "R_detailed_queue_messages > 9",
    "R_queue_consumers == 0",
    "R_queue_messages_bytes{queue=~'orders.*'} > 40",
    "sum by (vhost, queue) (READY * on(instance, job) group_left(R_cluster) R_identity_info) > 9",
    "max without (instance) (READY) > 9",
    "sum by (vhost) (R_queue_messages_unacked) >= 1",
    "sum(R_queue_consumers) > 0",
    "count(R_build_info{job='objects'}) < 2",
    'READY{queue=~"orders|a.*", queue!="ab"} > 0',
    'sum(READY{queue!~".*dlq"}) > 40',
    "sum(READY) > 60",
    "R_queues >= 8",
    'R_queue_consumer_utilisation{queue=~"orders|empty"} < 0.4',
    'READY{queue="stream"} >= 30',
    "R_connections >= 1",
    "R_alarms_memory_used_watermark == 0",
    "R_process_resident_memory_bytes / R_resident_memory_limit_bytes * 100 > 0.01",
    "R_disk_space_available_bytes > 1.1 * R_disk_space_available_limit_bytes",
    "sum(increase(R_global_messages_unroutable_dropped_total[1m])) > 0",
    "sum(rate(R_global_messages_received_total[30s])) > 0.2",
]
QUIET = [
    "R_queues > 8",
    'sum(READY{queue!~".*dlq"}) > 50',
    'absent(READY{queue="empty"})',
    "sum(R_queue_messages_unacked) > 1",
    "R_alarms_free_disk_space_watermark == 1",
    "R_erlang_processes_used / R_erlang_processes_limit * 100 > 90",
    "sum(increase(R_global_messages_unroutable_returned_total[1m])) > 0",
    "sum(increase(R_global_messages_received_total[1m])) > 60000",
]


@pytest.fixture(params=list_selected_versions() or VERSIONS[:1])
def node(request, tmp_path):
    with run_own_broker(request.param, tmp_path / "node") as node:
        yield node


@pytest.fixture
def channel(node):
    with pika.BlockingConnection(pika.URLParameters(node.amqp)) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        for name, depth in (DEPTHS | {"consumed": 2}).items():
            channel.queue_declare(name, durable=True, arguments={"x-queue-type": name} if name == "stream" else {})
            for _ in range(depth):
                channel.basic_publish("", name, b"body")
        channel.basic_qos(prefetch_count=1)
        channel.basic_consume("consumed", lambda *_: None)
        yield channel


@pytest.fixture
def prometheus(node, start_prometheus):
    rules = [{"alert": f"A{number}", "expr": expand(text)} for number, text in enumerate(FIRING + QUIET)]
    target = {"static_configs": [{"targets": [node.prometheus.split("/")[2]]}]}
    # In RabbitMQ 3.10, only the aggregated metrics include the alarms.
    alarms = {"source_labels": ["__name__"], "regex": "rabbitmq_alarms_.*", "action": "keep"}
    jobs = [
        {"job_name": "aggregated", "metric_relabel_configs": [alarms], **target},
        {"job_name": "objects", "metrics_path": "/metrics/per-object", **target},
        {
            "job_name": "detailed",
            "metrics_path": "/metrics/detailed",
            "params": {"family": ["queue_coarse_metrics"]},
            **target,
        },
    ]
    return start_prometheus({"interval": "2s", "rules": rules}, jobs)


def test_converted_rules_fire_for_the_same_objects(node, channel, prometheus, tick, read):
    broker = register(node, prometheus=(node.prometheus,))

    def get_original_alerts():
        channel.basic_publish("", "nowhere", b"")
        labels = [alert["labels"] for alert in prometheus.get("alerts")["alerts"]]
        return {(item["alertname"], item.get("queue", "")) for item in labels}

    def list_unexpected():
        names = {name for name, _ in get_original_alerts()}
        return [text for number, text in enumerate(FIRING + QUIET) if (f"A{number}" in names) != (text in FIRING)]

    wait_until(lambda: not list_unexpected(), 60, "Prometheus fires", lambda: str(list_unexpected()))
    tick(broker)
    read(broker)
    file = prepare_import(requests.get(f"{prometheus.url}/api/v1/rules", timeout=scale_timeout(30)).content)
    assert [item.reason for item in file.conversions] == [""] * len(FIRING + QUIET)
    import_rules(file.documents, "ada")

    def list_disagreements():
        channel.connection.sleep(1)
        tick(broker)
        evaluate_rules(broker.id)
        alerts = Alert.objects.filter(state="firing").values_list("rule__name", "kind", "object")
        converted = {(rule.split()[0], name if kind == "queue" else "") for rule, kind, name in alerts}
        return sorted(converted ^ get_original_alerts())

    wait_until(lambda: not list_disagreements(), 60, "the alerts agree", lambda: str(list_disagreements()))
