"""Compares the speed of a replay over AMQP 1.0 with one over AMQP 0-9-1, on the newest RabbitMQ.

Messages are persistent and 512 bytes long, and expire into the queue. Replays keep undo copies. The first row is from
before the broker's first AMQP 1.0 client. The other runs alternate, and the median of each is reported.
"""

import argparse
import time
from collections import defaultdict
from contextlib import closing
from statistics import median

import pika
from django.core.management import call_command

from benchmarks.support.isolation import set_up_django, working_folder
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.rabbitmq.own_broker import run_own_broker
from tests.support.rabbitmq.versions import VERSIONS

_BODY = "x" * 512
# The protocol that a user has chosen, by row.
_CHOICES = {"0-9-1": "0-9-1", "1.0": "1.0", "Compared": ""}


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--messages", type=int, default=30_000)
    parser.add_argument("--kind", choices=["classic", "quorum"], default="classic")
    parser.add_argument("--runs", type=int, default=3)


def run(options: argparse.Namespace) -> None:
    with working_folder("warren-protocols-") as folder, run_own_broker(VERSIONS[-1], folder / "rabbitmq") as broker:
        set_up_django(folder, "CRITICAL")
        call_command("migrate", verbosity=0)
        seconds = defaultdict(list)
        for _ in range(options.runs):
            seconds["0-9-1 only"].append(_time_replay(broker, options, "0-9-1", has_amqp10=False))
        for _ in range(options.runs):
            for label, chosen in _CHOICES.items():
                seconds[label].append(_time_replay(broker, options, chosen, has_amqp10=True))
    print("Protocol    messages/s  ratio to 0-9-1")
    for label, runs in seconds.items():
        print(f"{label:<12}{options.messages / median(runs):>10,.0f}{median(seconds['0-9-1']) / median(runs):>16.2f}")


def _time_replay(broker: TestBroker, options: argparse.Namespace, chosen: str, *, has_amqp10: bool) -> float:
    from brokers.messages.ledger.spec import Target
    from brokers.messages.models import load_queue_protocol
    from tests.support.messages.amqp10 import NULL, Amqp10App, build_message, text
    from tests.support.messages.dead_letters import Shop, register_test_broker, replay

    vhost = broker.make_vhost()
    row = register_test_broker(broker)
    row.has_had_amqp10 = has_amqp10
    row.save()
    load_queue_protocol(row.pk, vhost, "dead").save_changes(chosen=chosen)
    numbers = range(options.messages)
    with closing(Shop(broker, vhost, options.kind)) as shop:
        expiry = {"x-message-ttl": 0, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"}
        shop.channel.queue_declare("expiring", durable=True, arguments=expiry)
        if chosen == "1.0":
            fields = ([text(str(number)), NULL, NULL, text("OrderCreated")] for number in numbers)
            with closing(Amqp10App(broker, vhost)) as app:
                messages = (build_message(_BODY, properties=one, application={"tenant": text("a")}) for one in fields)
                app.publish(messages, "", "expiring")
        else:
            channel = shop.connection.channel()
            for number in numbers:
                fields = {"message_id": str(number), "type": "OrderCreated", "headers": {"tenant": "a"}}
                channel.basic_publish("", "expiring", _BODY, pika.BasicProperties(delivery_mode=2, **fields))
        shop.wait("dead", options.messages, 300)
        time.sleep(8)  # a classic queue's replay would wait for its disk write
        began = time.monotonic()
        job = replay(row, vhost, target=Target("queue", queue="work"), keeps_undo=True)
        seconds = time.monotonic() - began
        assert shop.count("work") == options.messages, job.detail
    broker.delete_vhost(vhost)
    row.delete()
    return seconds
