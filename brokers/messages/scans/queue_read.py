"""Reads a queue's messages for a scan job."""

from __future__ import annotations

from collections.abc import Callable

from brokers.jobs.running_job import JobFailedError, RunningJob
from brokers.messages.errors import MessagesError
from brokers.messages.peeking import PeekedMessage, PeekReport, peek_queue
from brokers.rabbitmq.errors import BrokerError
from brokers.registry.models import Broker


def read_queue(running: RunningJob, broker: Broker, each: Callable[[PeekedMessage], None]) -> PeekReport:
    """Pass the queue's messages to `each`, then requeue them. Raises JobFailedError."""
    vhost, queue, limit = (running.params[name] for name in ("vhost", "queue", "limit"))
    try:
        return peek_queue(broker, vhost, queue, limit, by_whom=running.job.by_whom, raise_limit=True, each=each)
    except (MessagesError, BrokerError) as error:
        # A broker's error can name its host, which not every user may see.
        running.save_progress(progress={"broker_error": isinstance(error, BrokerError)})
        raise JobFailedError(f"{error.sentence} {error.remedy}".strip()) from error
