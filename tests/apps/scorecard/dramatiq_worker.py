"""A Dramatiq worker and its caller. The actor fails from `APP_FAULT_AT`, and retries once instead of for days."""

import itertools
import os
import select
import sys
import time

import dramatiq
from dramatiq.brokers.rabbitmq import RabbitmqBroker


def process() -> None:
    if time.time() >= float(os.environ["APP_FAULT_AT"]):
        raise KeyError("currency")


if __name__ == "__main__":
    broker = RabbitmqBroker(url=os.environ["APP_BROKER"])
    dramatiq.set_broker(broker)
    actor = dramatiq.actor(process, queue_name=f"{os.environ['APP_NAME']}.work", max_retries=1)
    dramatiq.Worker(broker).start()
    for number in itertools.count():
        actor.send_with_options(delay=None if number % 15 else 240_000)
        if select.select([sys.stdin], [], [], 2)[0]:
            break
