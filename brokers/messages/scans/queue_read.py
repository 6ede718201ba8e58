"""Reads a queue's messages for a scan job."""

from __future__ import annotations

from collections.abc import Callable

from brokers.jobs.running_job import JobFailedError, RunningJob, StopJob
from brokers.messages.auto_scans.read import read_whole_queue
from brokers.messages.errors import MessagesError
from brokers.messages.peek.peeking import peek_queue
from brokers.messages.peek.report import PeekedMessage, PeekReport
from brokers.rabbitmq.errors import BrokerError
from brokers.registry.models import Broker


def read_queue(running: RunningJob, broker: Broker, each: Callable[[PeekedMessage], None]) -> PeekReport:
    """Pass the queue's messages to `each`, and requeue them. Raises JobFailedError or StopJob."""
    if running.job.is_automatic:
        return read_whole_queue(running, broker, each)
    vhost, queue, limit = (running.params[name] for name in ("vhost", "queue", "limit"))
    # Raising in the middle of a read could reorder a quorum queue, so a stop waits until the messages are requeued.
    stops: list[StopJob] = []

    def run_unless_stopped(step: Callable[..., None], *arguments: PeekedMessage) -> None:
        try:
            if not stops:
                step(*arguments)
        except StopJob as stop:
            stops.append(stop)

    def is_canceled() -> bool:
        run_unless_stopped(running.raise_if_stop_requested)
        return bool(stops)

    try:
        report = peek_queue(
            broker,
            vhost,
            queue,
            limit,
            by_whom=running.job.by_whom,
            each=lambda message: run_unless_stopped(each, message),
            is_canceled=is_canceled,
        )
    except (MessagesError, BrokerError) as error:
        # A broker's error can name its host, which not every user may see.
        running.save_progress(progress={"broker_error": isinstance(error, BrokerError)})
        raise JobFailedError(f"{error.detail} {error.remedy}".strip()) from error
    if stops:
        raise stops[0]
    return report
