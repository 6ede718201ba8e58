"""Five pika programs. The argument selects one."""

import sys
import time

import pika
from pika.adapters.blocking_connection import BlockingChannel
from pika.spec import Basic

from tests.apps.permissions.clients.environment import HOSTNAME, URL, record, should_fail

DELAY = {"x-message-ttl": 1000, "x-dead-letter-exchange": "sales", "x-dead-letter-routing-key": "invoice"}


def connect() -> BlockingChannel:
    parameters = pika.URLParameters(URL)
    parameters.client_properties = {"connection_name": f"{sys.argv[1]}-{HOSTNAME}"}
    channel = pika.BlockingConnection(parameters).channel()
    channel.confirm_delivery()
    return channel


def run_batch() -> None:
    """Drain a queue like a cron job, on a connection that lasts milliseconds."""
    while True:
        channel = connect()
        channel.queue_declare("ledger.batch", durable=True)
        while delivery := channel.basic_get("ledger.batch")[0]:
            channel.basic_ack(delivery.delivery_tag)
            record("fetched")
        channel.connection.close()
        time.sleep(5)


def run_web() -> None:
    """Declare and bind the consumers' queues, and publish."""
    channel = connect()
    channel.exchange_declare("sales", "topic", durable=True)
    for queue, arguments in {"invoices.delay": DELAY, "ledger.batch": None, "outbox": None}.items():
        channel.queue_declare(queue, durable=True, arguments=arguments)
        channel.queue_bind(queue, "sales", "sale")
    while True:
        channel.basic_publish("sales", "sale", b"{}")
        record("published")
        channel.connection.sleep(1)


def run_invoicer() -> None:
    """Consume, and publish only to retry."""
    channel = connect()
    channel.exchange_declare("sales", "topic", durable=True)
    channel.basic_qos(prefetch_count=10)
    channel.exchange_declare("invoices.retry", "fanout", durable=True)
    channel.queue_declare("invoices.wait", durable=True, arguments=DELAY)
    channel.queue_bind("invoices.wait", "invoices.retry")
    channel.queue_declare("invoices", durable=True, arguments={"x-queue-type": "quorum"})
    channel.queue_bind("invoices", "sales", "invoice")
    channel.queue_declare("inbox", durable=True)
    channel.basic_consume("invoices", handle_invoice)
    channel.basic_consume("inbox", print, auto_ack=True)
    channel.start_consuming()


def handle_invoice(
    channel: BlockingChannel, delivery: Basic.Deliver, properties: pika.BasicProperties, body: bytes
) -> None:
    if properties.headers["x-first-death-queue"] == "invoices.wait":
        record("retried")
    elif should_fail():
        channel.basic_publish("invoices.retry", "", body)
    else:
        record("invoiced")
    channel.basic_ack(delivery.delivery_tag)


def run_scaler() -> None:
    """Check a queue's depth with a passive declare, as KEDA does."""
    channel = connect()
    while True:
        channel.queue_declare("work", passive=True)
        record("checked")
        channel.connection.sleep(1)


def run_feeder() -> None:
    """Check a queue's depth before each publish."""
    channel = connect()
    while True:
        if channel.queue_declare("work", passive=True).method.message_count < 10_000:
            channel.basic_publish("", "work", b"{}")
            record("published")
        channel.connection.sleep(1)


if __name__ == "__main__":
    programs = {
        "batch": run_batch,
        "web": run_web,
        "invoicer": run_invoicer,
        "scaler": run_scaler,
        "feeder": run_feeder,
    }
    programs[sys.argv[1]]()
