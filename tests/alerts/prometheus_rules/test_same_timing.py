"""Prometheus and Warren watch the same bursty traffic. Each kind of rule must fire and resolve at the same time.

Both are observed from outside, through their alert APIs. Run with `-s` to see the times.
"""

import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor

import pika
import pytest

from tests.alerts.prometheus_rules.test_conversion import expand
from tests.support.waiting import scale_timeout, wait_until

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]
SCRAPE_S = 15
# The timeline, in seconds. The comparison starts once the windows are full.
WARM, INCIDENT, RECOVERY, OUTAGE, RESTART = 70, 75, 165, 270, 325
BURST_EVERY_S = 30
PUBLISHED = "R_queue_messages_published_total"
DROPPED = "R_global_messages_unroutable_dropped_total"
# Each rule has an expression, its other fields, and the queues for which it must fire once. "" is the broker.
RULES = {
    "Gauge": ('READY{queue="orders"} > 100', {"for": "30s"}, ["orders"]),
    "KeepFiring": ('READY{queue="orders"} > 100', {"keep_firing_for": "45s"}, ["orders"]),
    "List": ('READY{queue=~"orders|part.a|steady"} >= 60', {}, ["orders", "part.a"]),
    "Exclusion": (r"READY{queue!~`.*\.dlq|waves|jobs`} > 100", {"for": "15s"}, ["orders"]),
    "Sum": ('sum(READY{queue=~"part.*"}) > 100', {"for": "15s"}, [""]),
    "RateAbove": (f'rate({PUBLISHED}{{queue="imports"}}[1m]) > 1', {"for": "45s"}, ["imports"]),
    "RateBelow": (f'rate({PUBLISHED}{{queue="feed"}}[1m]) < 1', {"for": "15s"}, ["feed"]),
    "RateAboveInBursts": (f'rate({PUBLISHED}{{queue="steady"}}[1m]) > 20', {}, []),
    "RateBelowInPauses": (f'rate({PUBLISHED}{{queue="steady"}}[1m]) < 1', {}, []),
    "Increase": (f'increase({PUBLISHED}{{queue="imports"}}[1m]) > 100', {}, ["imports"]),
    "OneEvent": (f"sum(increase({DROPPED}[1m])) >= 1", {}, [""]),
    "TooFewEvents": (f"sum(increase({DROPPED}[1m])) > 2", {}, []),
    "Average": ('avg_over_time(READY{queue="waves"}[1m]) > 100', {"for": "30s"}, ["waves"]),
    "Maximum": ('max_over_time(READY{queue="orders"}[1m]) > 100', {}, ["orders"]),
    "Minimum": ('min_over_time(READY{queue="orders"}[1m]) > 100', {}, ["orders"]),
    "Growth": ('delta(R_queue_messages{queue="orders.dlq"}[1m]) > 100', {}, ["orders.dlq"]),
    "Ratio": (
        "sum(rate(R_global_messages_redelivered_total[1m])) / sum(rate(R_global_messages_delivered_total[1m])) > 0.05",
        {"for": "15s"},
        [""],
    ),
    "Consumers": ('R_queue_consumers{queue="billing"} < 1', {"for": "30s"}, ["billing"]),
    "NoConsumers": ('R_queue_consumers{queue="billing"} == 0 and READY > 0', {"for": "30s"}, ["billing"]),
    "Absent": ('absent(READY{queue="shipping"})', {"for": "30s"}, ["shipping"]),
    "ConsumersOrAbsent": (
        'R_queue_consumers{queue="shipping"} < 1 or absent(R_queue_consumers{queue="shipping"})',
        {},
        ["shipping"],
    ),
    "Down": ('up{job="rabbitmq"} == 0', {"for": "15s"}, [""]),
}


class Traffic:
    """Publishes in bursts, with one incident in which every rule but `Down` has a reason to fire."""

    def __init__(self, connection):
        self.connection, self.channel = connection, connection.channel()
        for queue in ("orders", "orders.dlq", "part.a", "part.b", "waves"):
            self.channel.queue_declare(queue, durable=True)
        self.consumers = {name: self.subscribe(name) for name in ("imports", "feed", "steady", "jobs", "billing")}
        self.subscribe("shipping")
        # A counter exists only after its first message.
        self.publish("imports", 1)

    def subscribe(self, queue):
        self.channel.queue_declare(queue, durable=True)
        return self.channel.basic_consume(queue, self.handle)

    def handle(self, channel, delivery, _properties, body):
        if body == b"retry" and not delivery.redelivered:
            channel.basic_reject(delivery.delivery_tag)
        else:
            channel.basic_ack(delivery.delivery_tag)

    def publish(self, queue, count, body=b"work"):
        for _ in range(count):
            self.channel.basic_publish("", queue, body)

    def run(self, began):
        for second in range(OUTAGE):
            self.connection.sleep(max(0, began + second - time.monotonic()))
            self.play_second(second)

    def play_second(self, second):
        is_incident, phase = INCIDENT <= second < RECOVERY, (second - INCIDENT) % BURST_EVERY_S
        if phase == 0:
            self.publish("steady", 300)
            self.publish("jobs", 300, b"retry" if is_incident else b"work")
            self.publish("imports" if is_incident else "feed", 300)
            self.publish("waves", 500 * is_incident)
        if phase == 20:
            self.channel.queue_purge("waves")
        if is_incident:
            self.publish("orders.dlq", 5)
        if second == INCIDENT:
            self.channel.basic_cancel(self.consumers["billing"])
            self.channel.queue_delete("shipping")
            for queue, count in {"orders": 150, "part.a": 60, "part.b": 60, "billing": 5, "nowhere": 1}.items():
                self.publish(queue, count)
        if second == RECOVERY:
            self.subscribe("billing")
            self.subscribe("shipping")
            for queue in ("orders", "part.a", "part.b"):
                self.channel.queue_purge(queue)


class Timeline:
    """When each alert of one system fired and resolved. `read` returns its firing alerts as (rule, queue)."""

    def __init__(self, read):
        self.read, self.firing, self.times = read, set(), defaultdict(list)

    def observe(self, began):
        firing, second = self.read(), time.monotonic() - began
        # Prometheus loses every series in an outage, whereas Warren keeps its alerts as they are.
        if second >= OUTAGE:
            firing = {key for key in firing if key[0] == "Down"} | {key for key in self.firing if key[0] != "Down"}
        for key in firing ^ self.firing:
            self.times[key].append(round(second))
        self.firing = firing


def test_converted_rules_fire_and_resolve_within_two_scrapes(own_broker, start_prometheus, make_dashboard, tmp_path):
    node = own_broker.start()
    rules = [{"alert": name, "expr": expand(text), **fields} for name, (text, fields, _) in RULES.items()]
    job = {"job_name": "rabbitmq", "metrics_path": "/metrics/per-object", "scrape_interval": f"{SCRAPE_S}s"}
    job |= {"scrape_timeout": "10s", "static_configs": [{"targets": [node.prometheus.split("/")[2]]}]}
    prometheus = start_prometheus({"interval": "5s", "rules": rules}, [job])
    warren = make_dashboard(brokers=(f"{node.management_url}#shop",))
    api = warren.api(warren.token())
    report = warren.manage("rules", "apply", str(tmp_path / "rules.yml"), "--broker", "shop", "--yes")
    assert f"converted: {len(RULES)} of {len(RULES)}" in report

    def read_original():
        labels = [alert["labels"] for alert in prometheus.get("alerts")["alerts"] if alert["state"] == "firing"]
        return {(item["alertname"], item.get("queue", "")) for item in labels}

    def read_converted():
        alerts = api.get(f"{warren.url}/api/v1/alerts", params={"page_size": 100}, timeout=scale_timeout(60)).json()[
            "items"
        ]
        firing = (alert for alert in alerts if alert["state"] in {"firing", "recovering"})
        return {(alert["rule"].split()[0], alert["name"] if alert["kind"] == "queue" else "") for alert in firing}

    original, converted = Timeline(read_original), Timeline(read_converted)

    def observe_until(is_done):
        while not is_done():
            original.observe(began)
            converted.observe(began)
            time.sleep(1)

    wait_until(lambda: prometheus.get("query", query="up == 1")["result"], 60, "Prometheus scrapes")
    with ThreadPoolExecutor(1) as pool, pika.BlockingConnection(pika.URLParameters(node.amqp)) as connection:
        traffic, began = Traffic(connection), time.monotonic()
        playing = pool.submit(traffic.run, began)
        time.sleep(WARM)
        observe_until(playing.done)
        playing.result()
    own_broker.kill()
    observe_until(lambda: time.monotonic() > began + RESTART)
    with ThreadPoolExecutor(1) as pool:
        starting = pool.submit(own_broker.start)
        observe_until(starting.done)
        starting.result()
    deadline = time.monotonic() + 6 * SCRAPE_S
    observe_until(lambda: not (original.firing or converted.firing) or time.monotonic() > deadline)

    keys = sorted(original.times.keys() | converted.times.keys())
    table = "\n".join(f"{key}: Prometheus {original.times.get(key)}, Warren {converted.times.get(key)}" for key in keys)
    print(table)  # noqa: T201 - the measured times
    expected = {(name, queue): 2 for name, (*_, queues) in RULES.items() for queue in queues}
    for timeline in (original, converted):
        assert {key: len(times) for key, times in timeline.times.items()} == expected, table
    pairs = (pair for key in keys for pair in zip(original.times[key], converted.times[key], strict=True))
    assert max(abs(first - second) for first, second in pairs) <= 2 * SCRAPE_S, table
