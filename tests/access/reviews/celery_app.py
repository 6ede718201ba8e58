"""A Celery application with default settings. BROKER_URL has its RabbitMQ user."""

import os

from celery import Celery

app = Celery("thumbnails", broker=os.environ["BROKER_URL"], backend="rpc://")
app.conf.task_default_queue = "thumbnails"


@app.task(name="double")
def double(number):
    return 2 * number


if __name__ == "__main__":
    assert double.delay(21).get(timeout=60) == 42
    assert app.control.ping(timeout=30, limit=1)
