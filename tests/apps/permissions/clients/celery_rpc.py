"""A Celery `worker` or `caller`, with results over rpc://, events, remote control, a retry and an error callback."""

import itertools
import sys
import time

from celery import Celery, Task, exceptions

from tests.apps.permissions.clients.environment import HOSTNAME, URL, record, should_fail

app = Celery("cel", broker=URL, backend="rpc://")
app.conf.task_routes = {"remind": {"queue": "reminders"}, "report": {"queue": "failures"}}


@app.task(name="add", bind=True, max_retries=1)
def add(self: Task, number: int, fails: bool) -> int:
    record("retried" if self.request.retries else "called")
    if fails:
        raise self.retry(exc=ValueError("bad"), countdown=1)
    return number + 1


@app.task(name="remind", ignore_result=True)
def remind() -> None:
    record("reminded")


@app.task(name="report", ignore_result=True)
def report() -> None:
    record("reported failure")


def call_tasks() -> None:
    for number in itertools.count():
        if number % 4 == 0:
            remind.apply_async(countdown=1500)
            if app.control.ping(timeout=2):
                record("pinged")
        result = add.apply_async((number, should_fail()), link_error=report.si())
        try:
            record(f"received {type(result.get(timeout=5, propagate=False)).__name__}")
        except exceptions.TimeoutError:
            # After a retry, the worker also consumes the caller's reply queue, and takes some of the results.
            record("timed out")
        time.sleep(1)


if __name__ == "__main__":
    if sys.argv[1] == "worker":
        app.worker_main(["worker", "-E", "-c1", "-Q", "celery,reminders,failures", "-n", f"celery@{HOSTNAME}"])
    else:
        call_tasks()
