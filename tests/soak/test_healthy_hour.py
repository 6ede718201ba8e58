"""Simulates normal traffic with deploys and batches, which must trigger no alerts and no advice.

Every built-in rule is evaluated at each poll, and then backtested on the recording. The full size takes an hour.
"""

import random
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import pika
import pytest

from brokers.alerts.backtest import run_backtest
from brokers.alerts.evaluation.evaluate import evaluate_rules
from brokers.alerts.models import Alert
from brokers.alerts.rules.built_in import TEMPLATES
from brokers.alerts.rules.compiled_rule import compile_rule
from brokers.alerts.rules.document import document_to_rule
from brokers.detection.detectors.advice import collect_configuration_advice
from brokers.polling.poll import PollOutcome
from brokers.registry.models import Broker
from brokers.registry.slots import ObjectIndex
from tests.soak.size import SOAK_MARKS, choose_size
from tests.support.messages.dead_letters import register_test_broker
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.rabbitmq.own_broker import OwnBroker
from tests.support.traffic.lag_run import read_definitions, run_poll_now
from tests.support.warren.detectors import build_context

pytestmark = [*SOAK_MARKS, pytest.mark.django_db(transaction=True)]

SECONDS = choose_size(75, full=3600)
DEPLOY_EVERY_S = choose_size(40, full=420)
BATCH_EVERY_S, BATCH = choose_size((40, 200), full=(900, 3_000))
# Queue → (messages per second, seconds of work per message, consumers).
SERVICES = {"orders": (40, 0.005, 2), "payments": (10, 0.02, 2), "mails": (5, 0.1, 1), "reports": (0, 0.05, 1)}
POLL_S = 5.0


class Traffic:
    """The simulated services."""

    def __init__(self, broker: TestBroker, vhost: str) -> None:
        self.broker, self.vhost = broker, vhost
        self.over, self.deploying = threading.Event(), threading.Event()
        with broker.connect(vhost) as connection:
            channel = connection.channel()
            for name in SERVICES:
                kind = "quorum" if name == "payments" else "classic"
                channel.queue_declare(name, durable=True, arguments={"x-queue-type": kind})
            # An unused queue.
            channel.queue_declare("idle", durable=True)

    def start(self) -> None:
        """Start publishers, consumers, deploys and batches."""
        jobs: list[Callable[[], None]] = [self._simulate_deploys, self._publish_batches]
        for name, (rate, work_s, consumers) in SERVICES.items():
            jobs += [lambda name=name, work_s=work_s: self._consume(name, work_s)] * consumers
            jobs += [lambda name=name, rate=rate: self._publish(name, rate)] if rate else []
        self._pool = ThreadPoolExecutor(len(jobs))
        self._futures = [self._pool.submit(job) for job in jobs]

    def stop(self) -> None:
        """Stop all services, and raise the first error that one of them had."""
        self.over.set()
        self._pool.shutdown()
        for future in self._futures:
            future.result()

    def _publish(self, name: str, rate: float) -> None:
        with self.broker.connect(self.vhost) as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            while not self.over.is_set():
                channel.basic_publish("", name, b"x" * 200, pika.BasicProperties(delivery_mode=2))
                connection.sleep(random.expovariate(rate))

    def _consume(self, name: str, work_s: float) -> None:
        while not self.over.is_set():
            with self.broker.connect(self.vhost) as connection:
                channel = connection.channel()
                channel.basic_qos(prefetch_count=20)

                def handle_message(channel, method, _properties, _body) -> None:
                    time.sleep(random.uniform(0.5, 1.5) * work_s)
                    channel.basic_ack(method.delivery_tag)

                channel.basic_consume(name, handle_message)
                while not self.over.is_set() and not self.deploying.is_set():
                    connection.process_data_events(0.2)
            # A new version takes a while to start.
            self.over.wait(random.uniform(5, 45))

    def _simulate_deploys(self) -> None:
        while not self.over.wait(DEPLOY_EVERY_S):
            self.deploying.set()
            self.over.wait(3)
            self.deploying.clear()

    def _publish_batches(self) -> None:
        while not self.over.wait(BATCH_EVERY_S / 2):
            with self.broker.connect(self.vhost) as connection:
                channel = connection.channel()
                for _ in range(BATCH):
                    channel.basic_publish("", "reports", b"x" * 200)
            self.over.wait(BATCH_EVERY_S / 2)


def test_normal_traffic_causes_no_alerts_or_advice(own_broker: OwnBroker) -> None:
    # Other tests on a shared broker would trigger the broker-wide rules.
    broker = own_broker.start()
    traffic = Traffic(broker, broker.make_vhost("healthy"))
    traffic.start()
    try:
        fired, advice = _monitor_alerts(broker, traffic.vhost, SECONDS)
    finally:
        traffic.stop()
    assert fired == 0
    # Advice about the RabbitMQ version has nothing to do with the traffic.
    assert [title for title in advice if "community support" not in title] == []


def _monitor_alerts(broker: TestBroker, vhost: str, seconds: float) -> tuple[int, set[str]]:
    """Return the number of alerts, and the titles of the advice."""

    here = register_test_broker(broker, "healthy")
    rules = []
    for template in TEMPLATES:
        rule = document_to_rule(template.document)
        rule.changed_ms = 1
        rule.save()
        rules.append(rule)
    start_ms, ends, polls = time.time_ns() // 1_000_000, time.monotonic() + seconds, 0
    advice: set[str] = set()
    stored = 0
    while time.monotonic() < ends:
        began = time.monotonic()
        if polls % 12 == 0:
            read_definitions(here.pk)
        stored += run_poll_now(here.pk) is PollOutcome.STORED
        evaluate_rules(here.pk)
        advice |= _list_advice_titles(here.pk, vhost)
        polls += 1
        time.sleep(max(0.0, POLL_S - (time.monotonic() - began)))
    end_ms = time.time_ns() // 1_000_000
    directory = ObjectIndex(here.pk)
    directory.refresh()
    print(f"RabbitMQ {broker.version}, {polls} polls in {seconds / 60:.0f} min")
    fired = 0
    for rule in rules:
        live = Alert.objects.filter(rule=rule, fired_ms__isnull=False).count()
        again = len(run_backtest(compile_rule(rule), here, directory, start_ms, end_ms))
        fired += live + again
        print(f"  {rule.name:<28} live {live:>3}   on the recording {again:>3}")
    assert stored > polls / 2
    return fired, advice


def _list_advice_titles(broker_id: int, vhost: str) -> set[str]:

    found = collect_configuration_advice(
        build_context(Broker.objects.get(pk=broker_id), time.time_ns() // 1_000_000)
    ).findings
    return {advice.title for advice in found if advice.vhost in {"", vhost}}
