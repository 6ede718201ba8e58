"""How long a peek takes if it needs a temporary policy, beside another version of Warren.

Requires RabbitMQ 4.3. The versions take turns on the same default quorum queue.
"""

import argparse
import statistics
import time
from dataclasses import asdict
from pathlib import Path

from django.core.management import call_command

from benchmarks.support.baseline import add_against_argument, call_in_checkout, list_importable_checkouts
from benchmarks.support.isolation import set_up_django, working_folder
from tests.support.rabbitmq.brokers import TestBroker, get_test_broker, list_broker_versions


def add_arguments(parser: argparse.ArgumentParser) -> None:
    add_against_argument(parser)
    parser.add_argument("--messages", type=int, default=20)
    parser.add_argument("--peeks", type=int, default=40, help="peeks in each turn")
    parser.add_argument("--turns", type=int, default=4)


def run(options: argparse.Namespace) -> None:
    with working_folder("warren-peek-") as folder:
        checkouts = list_importable_checkouts(options.against, folder)
        broker = get_test_broker(list_broker_versions()[-1])
        vhost = broker.make_vhost("peek")
        times_ms: dict[str, list[float]] = {label: [] for label in checkouts}
        try:
            _fill_queue(broker, vhost, options.messages)
            for _ in range(options.turns):
                for number, (label, root) in enumerate(checkouts.items()):
                    arguments = str(folder / f"data-{number}"), asdict(broker), vhost, options.messages, options.peeks
                    times_ms[label] += call_in_checkout(root, _time_peeks, *arguments)
        finally:
            broker.delete_vhost(vhost)
    medians = {label: statistics.median(times) for label, times in times_ms.items()}
    *_, baseline = medians.values()
    print(f"Median protected peek at {options.messages:,} messages on RabbitMQ {broker.version}:")
    for label, median in medians.items():
        print(f"  {label:<16}{median:6.1f} ms ({median / baseline:.2f}x)")


def _fill_queue(broker: TestBroker, vhost: str, messages: int) -> None:
    with broker.connect(vhost) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.queue_declare("dead", durable=True, arguments={"x-queue-type": "quorum"})
        for _ in range(messages):
            channel.basic_publish("", "dead", b"x" * 512)


def _time_peeks(folder: str, settings: dict, vhost: str, messages: int, peeks: int) -> list[float]:
    Path(folder).mkdir(exist_ok=True)
    set_up_django(Path(folder), "ERROR")
    call_command("migrate", verbosity=0)

    from brokers.messages.reading.peek.peeking import peek_queue
    from brokers.registry.models import Broker
    from tests.support.messages.dead_letters import register_test_broker

    broker = Broker.objects.first() or register_test_broker(TestBroker(**settings))
    times_ms = []
    for _ in range(peeks + 1):
        began = time.perf_counter()
        report = peek_queue(broker, vhost, "dead", messages)
        times_ms.append((time.perf_counter() - began) * 1000)
        assert (report.count, report.plan.guard) == (messages, "raised_limit"), report.plan
    return times_ms[1:]
