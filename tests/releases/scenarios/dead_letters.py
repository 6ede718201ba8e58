"""Peeking at, archiving and replaying dead-lettered messages."""

import json
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from typing import Any

from tests.releases.scenarios.program import Program, Steps


def replay_through_api(program: Program) -> Steps:
    program.dead_letter(3)
    yield "peek", program.request("GET", f"/brokers/1/queues/{program.vhost}/orders.dlq/messages?count=1")
    source = {"broker_id": 1, "vhost": program.vhost, "queue": "orders.dlq"}
    yield "dry run", program.request("POST", "/replays", source | {"dry_run": True})
    yield "negative count", program.request("POST", "/replays", source | {"first": -1})
    done = run_replay(program, first=2)
    yield "done", done
    yield "ledger", program.request("GET", f"/replays/{done['body']['id']}/letters")
    yield "pause after the end", program.request("POST", f"/replays/{done['body']['id']}/pause")
    yield "delivered", program.consume("orders")
    yield "left", program.consume("orders.dlq")


def replay_to_failing_consumer(program: Program) -> Steps:
    program.dead_letter(10)
    with _reject_everything(program):
        yield "done", run_replay(program, to_own_queue=True)


def replay_with_commands(program: Program) -> Steps:
    program.dead_letter(2)
    source = "shop", program.vhost, "orders.dlq"
    yield "replay", program.run("replay", *source, "--first", "1", "--to-queue", "orders")
    yield "unroutable", program.run("replay", *source, "--to-exchange", "orders", "--key", "unbound")
    yield "delivered", program.consume("orders")
    yield "left", program.consume("orders.dlq")


def export_and_publish(program: Program) -> Steps:
    program.dead_letter(2)
    exported = program.run("messages", "export", "shop", program.vhost, "orders.dlq")
    yield "export", exported
    lines = "".join(f"{json.dumps(message)}\n" for message in exported["output"])
    yield "publish", program.run("messages", "publish", "shop", program.vhost, "", "--key", "orders", stdin=lines)
    yield "delivered", program.consume("orders")


def archive_and_put_back(program: Program) -> Steps:
    program.dead_letter(2)
    archived = program.require("POST", f"/brokers/1/queues/{program.vhost}/orders.dlq/messages/take", {"count": 1})
    yield "archive", archived
    yield "list", program.request("GET", f"/brokers/1/inbox?vhost={program.vhost}&queue=orders.dlq")
    selection = {"vhost": program.vhost, "queue": "orders.dlq", "ids": archived["body"]["ids"]}
    yield "put back", program.request("POST", "/brokers/1/inbox/put-back", selection)
    yield "queue", program.consume("orders.dlq")


def run_replay(program: Program, **options: Any) -> dict[str, Any]:
    """Replay `orders.dlq`, and return the first response in which the replay has stopped."""
    source = {"broker_id": 1, "vhost": program.vhost, "queue": "orders.dlq"}
    started = program.require("POST", "/replays", source | options)
    return program.poll(f"/replays/{started['body']['id']}", lambda body: body["state"] not in {"queued", "running"})


@contextmanager
def _reject_everything(program: Program) -> Iterator[None]:
    with program.open_channel() as channel, ThreadPoolExecutor(1) as pool:
        channel.basic_consume("orders", lambda _, method, *__: channel.basic_reject(method.delivery_tag, requeue=False))
        consumer = pool.submit(channel.start_consuming)
        try:
            yield
        finally:
            channel.connection.add_callback_threadsafe(channel.stop_consuming)
            consumer.result()
