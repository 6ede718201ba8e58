"""A Celery worker with events, and a caller that sends tasks, ETA tasks and pings."""

import itertools
import os
import select
import signal
import sys
import threading

from celery import Celery
from celery.signals import worker_ready

app = Celery(broker=os.environ["APP_BROKER"])


@app.task(name="increment")
def increment(number: int) -> int:
    return number + 1


def call() -> None:
    try:
        for number in itertools.count():
            increment.delay(number)
            if number % 30 == 0:
                increment.apply_async((number,), queue="reminders", countdown=1500)
                app.control.ping(timeout=2)
            if select.select([sys.stdin], [], [], 2)[0]:
                return
    finally:
        os.kill(os.getpid(), signal.SIGTERM)


if __name__ == "__main__":
    worker_ready.connect(lambda **_: threading.Thread(target=call, daemon=True).start(), weak=False)
    app.worker_main(["worker", "--task-events", "--concurrency=1", "--queues=celery,reminders", "-n", "celery@pod-1"])
