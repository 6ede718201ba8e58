"""Compares the CPU time of a replay with masking rules and without.

Each message is a JSON order of about 1 kB with a message ID. Every tenth has a password and a card number. They are
replayed through an exchange, with undo copies. The result is the process's CPU time, as the median of alternating runs.
"""

import argparse
import json
import os
import time
from collections import defaultdict
from contextlib import ExitStack
from statistics import median
from typing import Any

import pika
from django.core.management import call_command

from benchmarks.support.isolation import set_up_django, working_folder
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.rabbitmq.own_broker import OwnBroker


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--messages", type=int, default=10_000)
    parser.add_argument("--runs", type=int, default=5)


def run(options: argparse.Namespace) -> None:
    with working_folder("warren-masking-") as folder, ExitStack() as stack:
        set_up_django(folder, "CRITICAL")
        call_command("migrate", verbosity=0)
        node = OwnBroker(folder / "rabbitmq")
        stack.callback(node.stop)
        _compare_rules(node.start(), options.messages, options.runs)


def _compare_rules(broker: TestBroker, count: int, runs: int) -> None:
    from brokers.messages.content.masking.presets import DEFAULT_RULES, PERSONAL_DATA_RULES
    from brokers.messages.content.models import MaskingRule
    from tests.support.messages.dead_letters import register_test_broker

    row = register_test_broker(broker)
    presets = {"none": (), "default": DEFAULT_RULES, "personal data": (*DEFAULT_RULES, *PERSONAL_DATA_RULES)}
    # The first replay also imports modules.
    _measure_replay(broker, row, 100)
    results = defaultdict(list)
    for _ in range(runs):
        for label, rules in presets.items():
            MaskingRule.objects.all().delete()
            MaskingRule.objects.bulk_create(MaskingRule(kind=kind, pattern=pattern) for kind, pattern in rules)
            results[label].append(_measure_replay(broker, row, count) / count * 1e6)
    print(f"RabbitMQ {broker.version}, load average {os.getloadavg()[0]:.1f}")
    print("Rules          CPU, us/message  ratio  each run")
    for label, costs in results.items():
        each = " ".join(f"{cost:.0f}" for cost in costs)
        print(f"{label:<15}{median(costs):>15.0f}{median(costs) / median(results['none']):>7.2f}  {each}")


def _measure_replay(broker: TestBroker, row: Any, count: int) -> float:
    """Return the CPU seconds of a replay."""
    from tests.support.messages.dead_letters import Shop, replay

    vhost = broker.make_vhost("masking")
    shop = Shop(broker, vhost)
    try:
        channel = shop.connection.channel()
        for number in range(count):
            properties = pika.BasicProperties(delivery_mode=2, message_id=f"order-{number}", expiration="0")
            channel.basic_publish("orders", "order.created", _build_order(number), properties)
        shop.wait("dead", count, 120)
        began = time.process_time()
        replay(row, vhost, keeps_undo=True)
        cpu_s = time.process_time() - began
        shop.wait("work", count)
        return cpu_s
    finally:
        shop.close()
        broker.delete_vhost(vhost)


def _build_order(number: int) -> bytes:
    order: dict[str, Any] = {
        "id": 1_200_000_000_000_000_000 + number,
        "customer": {"email": f"user{number}@example.com", "country": "DE"},
        "items": [{"sku": f"SKU-{number}-{line}", "name": "Desk lamp", "price": 19.9} for line in range(15)],
    }
    if number % 10 == 0:
        order |= {"password": "correct horse", "payment": {"number": "4111111111111111"}}
    return json.dumps(order).encode()
