"""A Dramatiq worker. It retries twice at once, because the default retries take days.

It sends the orders whose numbers are its arguments, or else all orders.
"""

import os
import sys
import threading

import dramatiq
from dramatiq.brokers.rabbitmq import RabbitmqBroker

from tests.apps.handlers import NAMES, QUEUES, handle, record_delivery


class DeliveryRecorder(dramatiq.Middleware):
    """Dramatiq shows an application only the decoded body."""

    def before_process_message(self, broker: dramatiq.Broker, message: dramatiq.MessageProxy) -> None:
        record_delivery(*message.args[:2], body=message.asdict())


if __name__ == "__main__":
    broker = RabbitmqBroker(url=os.environ["APP_BROKER"])
    broker.add_middleware(DeliveryRecorder())
    dramatiq.set_broker(broker)
    # Dramatiq has no exchanges, so the publisher sends each order to both actors.
    for name, queue in QUEUES.items():
        actor = dramatiq.actor(handle, actor_name=name, queue_name=queue, max_retries=2, min_backoff=10, max_backoff=20)
        for order in map(int, sys.argv[1:]) if sys.argv[1:] else range(len(NAMES)):
            actor.send(name, order, NAMES[order])
    dramatiq.Worker(broker).start()
    threading.Event().wait()
