"""An hour of ordinary work with deploys, in which no alert rule may wake anybody and no advice is due.

`python -m benchmarks.healthy_hour [--minutes 60 --version 4.3]` lets services work on a real broker (see
WARREN_TEST_BROKERS): publishers, consumers that all restart every seven minutes, and a batch each quarter of an hour.
Every ready-made rule is on and evaluated at each poll. Then the recorded hour goes through the same rules again.
Prints how often each fired, and the advice that any poll would have shown; ends with 1 where there was either.
"""

from __future__ import annotations

import argparse
import random
import sys
import threading
import time
from collections.abc import Callable

import pika

from benchmarks.apart import set_up, working_folder
from tests.support import brokers
from tests.support.brokers import TestBroker

DEPLOY_EVERY_S, BATCH_EVERY_S, BATCH = 420, 900, 3_000
# Queue → messages a second, seconds that a consumer works on one, consumers.
SERVICES = {"orders": (40, 0.005, 2), "payments": (10, 0.02, 2), "mails": (5, 0.1, 1), "reports": (0, 0.05, 1)}
POLL_S = 5.0


class Traffic:
    """The services; `over` ends all of them."""

    def __init__(self, broker: TestBroker, vhost: str) -> None:
        self.broker, self.vhost = broker, vhost
        self.over, self.deploying = threading.Event(), threading.Event()
        with broker.connect(vhost) as connection:
            channel = connection.channel()
            for name in SERVICES:
                kind = "quorum" if name == "payments" else "classic"
                channel.queue_declare(name, durable=True, arguments={"x-queue-type": kind})
            # Nobody needs it today.
            channel.queue_declare("idle", durable=True)

    def start(self) -> None:
        """Start publishers, consumers, deploys and batches."""
        jobs: list[Callable[[], None]] = [self._deploy, self._batch]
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

                def work(channel, method, _properties, _body) -> None:
                    time.sleep(random.uniform(0.5, 1.5) * work_s)
                    channel.basic_ack(method.delivery_tag)

                channel.basic_consume(name, work)
                while not self.over.is_set() and not self.deploying.is_set():
                    connection.process_data_events(0.2)
            # A new version takes a while to start.
            self.over.wait(random.uniform(5, 45))

    def _deploy(self) -> None:
        while not self.over.wait(DEPLOY_EVERY_S):
            self.deploying.set()
            self.over.wait(3)
            self.deploying.clear()

    def _batch(self) -> None:
        while not self.over.wait(BATCH_EVERY_S / 2):
            with self.broker.connect(self.vhost) as connection:
                channel = connection.channel()
                for _ in range(BATCH):
                    channel.basic_publish("", "reports", b"x" * 200)
            self.over.wait(BATCH_EVERY_S / 2)


def main() -> int:
    """Run the hour; return the exit code."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--minutes", type=float, default=60)
    parser.add_argument("--version", default="")
    asked = parser.parse_args()
    with working_folder("warren-healthy-") as folder:
        set_up(folder, "ERROR")
        from django.core.management import call_command

        call_command("migrate", verbosity=0)
        broker = brokers.broker_of(asked.version or brokers.versions()[-1])
        vhost = broker.make_vhost("healthy")
        traffic = Traffic(broker, vhost)
        try:
            traffic.start()
            return _watch(broker, vhost, asked.minutes * 60)
        finally:
            traffic.over.set()
            time.sleep(1)
            broker.delete_vhost(vhost)


def _watch(broker: TestBroker, vhost: str, seconds: float) -> int:
    from brokers.alerts.backtest import backtest
    from brokers.alerts.compiled_rule import compile_rule
    from brokers.alerts.document import rule_of
    from brokers.alerts.evaluate import evaluate
    from brokers.alerts.models import Alert, AlertPhase
    from brokers.alerts.templates import TEMPLATES
    from brokers.registry.slots import Directory
    from tests.support.lag_run import read_definitions, tick
    from tests.support.letters import watched

    here = watched(broker, "healthy")
    rules = []
    for template in TEMPLATES:
        rule = rule_of(template.document)
        # Others use the broker too.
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
        tick(here.pk)
        evaluate(here.pk)
        advice |= _advice(here.pk, vhost)
        polls += 1
        time.sleep(max(0.0, POLL_S - (time.monotonic() - began)))
    end_ms = time.time_ns() // 1_000_000
    directory = Directory(here.pk)
    directory.refresh()
    print(f"RabbitMQ {broker.version}, {polls} polls in {seconds / 60:.0f} min")
    fired = 0
    for rule in rules:
        live = Alert.objects.filter(rule=rule, fired_ms__isnull=False).count()
        again = len(backtest(compile_rule(rule), here, directory, start_ms, end_ms))
        fired += live + again
        print(f"  {rule.name:<28} live {live:>3}   on the recording {again:>3}")
    still = Alert.objects.filter(state=AlertPhase.FIRING).count()
    print(f"  {fired} firings, {still} of them go on")
    print(f"  advice: {', '.join(sorted(advice)) or 'none'}")
    # The version is no matter of the traffic.
    return 1 if fired or advice - {"unsupported"} else 0


def _advice(broker_id: int, vhost: str) -> set[str]:
    from brokers.registry.models import Broker
    from brokers.topology.advice import advise
    from brokers.topology.live_advice import advise_live
    from brokers.topology.reading import recent_topology
    from dashboard.accounts.audit import by_command
    from dashboard.queries.figures.facts import facts_of
    from dashboard.queries.topology.evidence import clients_of, evidence_of

    broker, rights = Broker.objects.get(pk=broker_id), by_command().rights
    [facts] = facts_of(rights, time.time_ns() // 1_000_000, [broker_id])
    topology = recent_topology(broker, vhost)
    evidence = evidence_of(rights, facts, vhost, clients_of(broker, vhost, POLL_S) or ())
    return {advised.advice for advised in (*advise(topology), *advise_live(topology, evidence))}


if __name__ == "__main__":
    sys.exit(main())
