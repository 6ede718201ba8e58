"""An application with a pika publisher, a pika consumer, a Celery producer and a Celery worker.

`python -m` runs the clients other than the worker, until stdin closes. Each ID is appended to a file in FOLDER.
"""

import os
import sys
import threading
from itertools import count
from pathlib import Path

import pika
from celery import Celery

URL, FOLDER, NAME = os.environ["BROKER_URL"], Path(os.environ["FOLDER"]), os.environ["NAME"]
app = Celery("shop", broker=URL)
app.conf.update(
    task_default_queue="tasks",
    broker_transport_options={"confirm_publish": True},
    # A retry would hide a failed publish.
    task_publish_retry=False,
)


def note(file: str, identifier: str) -> None:
    with (FOLDER / file).open("a") as lines:
        lines.write(f"{identifier}\n")


@app.task(name="handle")
def handle(identifier: str) -> None:
    note("handled", identifier)


def run_clients() -> None:
    stop = threading.Event()
    threading.Thread(target=lambda: (sys.stdin.read(), stop.set()), daemon=True).start()
    parameters = pika.URLParameters(URL)
    parameters.client_properties = {"connection_name": NAME}

    def on_message(channel, method, _properties, body):
        note("handled", body.decode())
        channel.basic_ack(method.delivery_tag)

    with pika.BlockingConnection(parameters) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.queue_declare("orders", durable=True)
        channel.queue_bind("orders", "amq.topic", "eu.#")
        channel.basic_consume("orders", on_message)
        for number in count():
            channel.basic_publish("amq.topic", "eu.paid", f"{NAME}-pika-{number}".encode(), mandatory=True)
            note("sent", f"{NAME}-pika-{number}")
            handle.delay(f"{NAME}-celery-{number}")
            note("sent", f"{NAME}-celery-{number}")
            connection.sleep(0.02)
            if stop.is_set():
                return


if __name__ == "__main__":
    run_clients()
