"""Reads a queue into the draft of a scan."""

from collections.abc import Callable

from brokers.core import clock
from brokers.jobs.running_job import JobFailedError, RunningJob, StopJob
from brokers.messages.errors import MessagesError
from brokers.messages.index import store
from brokers.messages.index.draft import DraftBuilder, Read
from brokers.messages.models import Scan
from brokers.messages.reading.consuming.memory_budget import REORDERED
from brokers.messages.reading.peek.peeking import peek_queue
from brokers.messages.reading.peek.report import PeekedMessage, PeekReport
from brokers.rabbitmq.errors import BrokerError
from brokers.registry.models import Broker

# Passes a queue's messages to a function, and requeues them.
type QueueRead = Callable[[RunningJob, Broker, Callable[[PeekedMessage], None]], PeekReport]


def draft_queue_scan(scan: Scan, running: RunningJob, read: QueueRead) -> None:
    builder = DraftBuilder(scan)
    read_ms = 0
    is_full = False

    def store_message(found: PeekedMessage) -> None:
        nonlocal read_ms, is_full
        read_ms = clock.now_ms()
        if found.position % 100 == 0:
            running.save_progress(counts={"read": found.position})
        if found.archive_id is None and not is_full:
            is_full = not builder.add(found.raw, bytes.fromhex(found.digest), found.delivery_count)

    report = read(running, scan.broker, store_message)
    running.save_progress(counts={"read": report.count})
    depth = None if report.facts.ready is None else max(0, report.facts.ready - report.archived)
    reason = _explain_why_scan_is_incomplete(report, running.params["limit"], is_full=is_full)
    builder.save(Read(read_ms or clock.now_ms(), running.job.by_whom, builder.count, depth, reason, report.archived))


def _explain_why_scan_is_incomplete(report: PeekReport, limit: int, *, is_full: bool) -> str:
    ready = report.facts.ready
    if is_full:
        return f"A peek stores at most {store.MAX_SCAN_BYTES >> 30} GiB of compressed messages."
    if report.memory_limit:
        reordered = "" if report.order_kept else f" {REORDERED}"
        return f"The peek stopped because {report.memory_limit.value}.{reordered} {report.memory_limit.advice}"
    if report.fewer:
        return report.fewer
    if report.count == ready or (ready or 0) < report.count < limit:
        return ""
    if report.count >= store.MAX_MESSAGES:
        return f"A peek reads at most {store.MAX_MESSAGES:,} messages."
    if report.count >= limit:
        return f"The peek was limited to {limit:,} messages."
    if report.count >= report.plan.messages:
        return "Because of the queue’s delivery limit, Warren reads one message at a time and stops early."
    return "The other messages expired or went to consumers during the peek." if ready is not None else ""


def read_queue(running: RunningJob, broker: Broker, each: Callable[[PeekedMessage], None]) -> PeekReport:
    """Pass the queue's messages to `each`, and requeue them. Raises JobFailedError or StopJob."""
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
            allow_policy=running.params.get("allow_policy"),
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
