"""Composes and delivers in one process after the other, and kills each: `python -m tests.alerts.killed KILLS`.

A process is killed after some of its SQL statements, so that a busy machine changes nothing.
"""

import os
import random
import signal
import sys
from typing import Any

import django
from django.urls import reverse

django.setup()

from django.db.backends.signals import connection_created  # noqa: E402 - settings come first

from brokers.notifications import delivery  # noqa: E402 - as above
from tests.support.warren.notifying import queue_notifications  # noqa: E402 - as above


def main(kills: int) -> None:
    # Release a killed process's leases quickly.
    delivery.LEASE_MS = 50
    reverse("pages:problems")  # Load the URLs once, instead of in every child.
    chance = random.Random(kills)
    for number in range(kills):
        steps, step = os.pipe()
        child = os.fork()
        if child == 0:
            os.close(steps)  # If the parent dies, the next write fails and ends this process.

            def tell(execute: Any, *arguments: Any, step: int = step) -> Any:
                os.write(step, b".")
                return execute(*arguments)

            def on_connected(connection: Any, tell: Any = tell, **_: Any) -> None:
                connection.execute_wrappers.append(tell)

            connection_created.connect(on_connected)
            while True:
                if number % 2:
                    delivery.courier.start_due_deliveries()
                    delivery.courier.join()
                else:
                    queue_notifications()
        os.close(step)
        for _ in range(chance.randrange(5, 200)):
            assert os.read(steps, 1), "It ended by itself."
        os.kill(child, signal.SIGKILL)
        os.waitpid(child, 0)
        os.close(steps)


if __name__ == "__main__":
    main(int(sys.argv[1]))
