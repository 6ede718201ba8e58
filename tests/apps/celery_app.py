"""A Celery worker for one subscriber: `python -m tests.apps.celery_app shipping`."""

import os
import sys

from celery import Celery
from kombu import Exchange, Queue

from tests.apps.handlers import BILLING, EXCHANGE, NAMES, QUEUES, SHIPPING, handle, record_delivery

app = Celery(broker=os.environ["APP_BROKER"])
orders = Exchange(EXCHANGE, "topic")
dead_letters = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": f"{SHIPPING}.dlq"}
queues = [Queue(SHIPPING, orders, "#", queue_arguments=dead_letters), Queue(BILLING, orders, "#")]
# By default, Celery acks a failed task, so nothing is dead-lettered.
app.conf.update(
    task_queues=queues, task_default_queue=SHIPPING, task_acks_late=True, task_acks_on_failure_or_timeout=False
)


# Celery would send its own retry to the exchange, and so to both subscribers.
@app.task(
    name="shop.process",
    autoretry_for=(Exception,),
    retry_kwargs={"countdown": 0, "queue": Queue(SHIPPING, no_declare=True)},
)
def process(order: int, customer: str) -> None:
    request = process.request
    route = {name: request.delivery_info[name] for name in ("exchange", "routing_key")}
    properties = dict(request.properties)
    headers = properties.pop("application_headers")
    body = [request.args, request.kwargs, request.callbacks, request.errbacks, request.chain, request.chord]
    record_delivery(sys.argv[1], order, **route, properties=properties, headers=headers, body=body)
    handle(sys.argv[1], order, customer)


if __name__ == "__main__":
    if sys.argv[1] == "shipping":
        for order, customer in enumerate(NAMES):
            process.apply_async(
                (order, customer), exchange=EXCHANGE, routing_key="created", declare=[*queues, Queue(f"{SHIPPING}.dlq")]
            )
    queue = QUEUES[sys.argv[1]]
    node = f"{queue}@{os.environ['APP_HOSTNAME']}" if "APP_HOSTNAME" in os.environ else queue
    app.worker_main(["worker", "--concurrency=1", "--queues", queue, "--hostname", node])
