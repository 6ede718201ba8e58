"""Simulates an hour of normal traffic with deploys, which must trigger no alerts and no advice.

`python -m benchmarks.healthy_hour [--minutes 60 --version 4.3]` runs services on a real broker (see
WARREN_TEST_BROKERS): publishers, consumers that restart every seven minutes, and a batch every 15 minutes. Every rule
template is enabled and evaluated at each poll, and then backtested on the recorded hour. Prints how often each rule
fired and any advice, and exits with 1 if there was either.
"""

from __future__ import annotations

import argparse
import random
import sys
import threading
import time
from collections.abc import Callable

import pika

from benchmarks.apart import set_up_django, working_folder
from tests.support import brokers
from tests.support.brokers import TestBroker

DEPLOY_EVERY_S, BATCH_EVERY_S, BATCH = 420, 900, 3_000
# Queue → (messages per second, seconds of work per message, consumers).
SERVICES = {"orders": (40, 0.005, 2), "payments": (10, 0.02, 2), "mails": (5, 0.1, 1), "reports": (0, 0.05, 1)}
POLL_S = 5.0


class Traffic:
    """The simulated services. Setting `over` stops them all."""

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
        for job in jobs:
            threading.Thread(target=job, daemon=True).start()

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


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--minutes", type=float, default=60)
    parser.add_argument("--version", default="")
    asked = parser.parse_args()
    with working_folder("warren-healthy-") as folder:
        set_up_django(folder, "ERROR")
        from django.core.management import call_command

        call_command("migrate", verbosity=0)
        broker = brokers.get_test_broker(asked.version or brokers.list_broker_versions()[-1])
        vhost = broker.make_vhost("healthy")
        traffic = Traffic(broker, vhost)
        try:
            traffic.start()
            return _monitor_alerts(broker, vhost, asked.minutes * 60)
        finally:
            traffic.over.set()
            time.sleep(1)
            broker.delete_vhost(vhost)


def _monitor_alerts(broker: TestBroker, vhost: str, seconds: float) -> int:
    from brokers.alerts.backtest import run_backtest
    from brokers.alerts.compiled_rule import compile_rule
    from brokers.alerts.document import document_to_rule
    from brokers.alerts.evaluate import evaluate_rules
    from brokers.alerts.models import Alert, AlertPhase
    from brokers.alerts.templates import TEMPLATES
    from brokers.registry.slots import ObjectIndex
    from tests.support.lag_run import read_definitions, run_poll_now
    from tests.support.letters import register_test_broker

    here = register_test_broker(broker, "healthy")
    rules = []
    for template in TEMPLATES:
        rule = document_to_rule(template.document)
        # The broker is shared, so limit the rule to this vhost.
        rule.vhost = vhost if rule.kind in {"queue", "vhost"} else ""
        rule.changed_ms = 1
        rule.save()
        rules.append(rule)
    start_ms, ends, polls = time.time_ns() // 1_000_000, time.monotonic() + seconds, 0
    advice: set[str] = set()
    while time.monotonic() < ends:
        began = time.monotonic()
        if polls % 12 == 0:
            read_definitions(here.pk)
        run_poll_now(here.pk)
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
    still = Alert.objects.filter(state=AlertPhase.FIRING).count()
    print(f"  {fired} firings, {still} of them go on")
    print(f"  advice: {', '.join(sorted(advice)) or 'none'}")
    # Advice about the RabbitMQ version has nothing to do with the traffic.
    return 1 if fired or any("community support" not in title for title in advice) else 0


def _list_advice_titles(broker_id: int, vhost: str) -> set[str]:
    from brokers.registry.models import Broker
    from dashboard.problems.advice import collect_configuration_advice

    found = collect_configuration_advice(Broker.objects.get(pk=broker_id), time.time_ns() // 1_000_000).found
    return {advice.title for advice in found if advice.vhost in {"", vhost}}


if __name__ == "__main__":
    sys.exit(main())
