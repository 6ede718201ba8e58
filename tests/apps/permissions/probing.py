"""Finds out from the broker what it refused, and what each user can do to other applications' queues."""

import re
from collections.abc import Sequence
from pathlib import Path

from pika import BlockingConnection
from pika.exceptions import ChannelClosedByBroker

from tests.access.usage.conftest import connect_as
from tests.apps.permissions.catalog import APPLICATIONS
from tests.apps.permissions.deployment import VHOST
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.waiting import wait_until

OPERATIONS = {"read": "basic_get", "purge": "queue_purge", "delete": "queue_delete"}


def read_logged_refusals(rabbit: TestBroker, node: Path) -> list[str]:
    """Return the refusals in a node's log. A deliberate last refusal proves that the log is complete."""
    marker = "end-of-log"
    with connect_as(rabbit, VHOST, "scaler", "probe") as connection:
        assert not _try_operation(connection, "read", marker)

    def read_refusals() -> list[str]:
        text = "\n".join(file.read_text(errors="replace") for file in node.glob("log/*.log*"))
        return [line.partition("> ")[2] or line for line in text.splitlines() if "access_refused" in line.lower()]

    wait_until(lambda: any(marker in line for line in read_refusals()), 60, "the last refusal is logged")
    return sorted({line for line in read_refusals() if marker not in line})


def list_nonexclusive_queues(rabbit: TestBroker) -> list[str]:
    """Return the queues that only permissions protect from other connections."""
    return sorted(queue["name"] for queue in rabbit.api("GET", f"queues/{VHOST}") if not queue.get("exclusive"))


def probe_other_queues(rabbit: TestBroker, queues: Sequence[str]) -> dict[str, dict[str, list[str]]]:
    """Return the other applications' queues on which an operation succeeded, by user and operation."""
    unowned = [name for name in queues if not any(re.fullmatch(app.queues, name) for app in APPLICATIONS.values())]
    assert not unowned, f"Add these queues to the catalog: {unowned}"
    allowed = {}
    with rabbit.connect(VHOST) as administrator:
        channel = administrator.channel()
        # Permissions depend only on the name, so plain queues can replace those that expire or that a probe deletes.
        for queue in queues:
            channel.queue_delete(queue)
        for user, app in APPLICATIONS.items():
            others = [queue for queue in queues if not re.fullmatch(app.queues, queue)]
            for queue in others:
                channel.queue_declare(queue, durable=True)
            with connect_as(rabbit, VHOST, user, "probe") as connection:
                allowed[user] = {
                    operation: [queue for queue in others if _try_operation(connection, operation, queue)]
                    for operation in OPERATIONS
                }
    return allowed


def _try_operation(connection: BlockingConnection, operation: str, queue: str) -> bool:
    try:
        with connection.channel() as channel:
            getattr(channel, OPERATIONS[operation])(queue)
    except ChannelClosedByBroker as error:
        if error.reply_code != 403:
            raise
        return False
    return True
