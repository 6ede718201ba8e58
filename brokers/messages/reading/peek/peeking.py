"""Peeks at a queue by reading its messages without acknowledging them, and then requeuing them in order.

Call `plan_peek` to preview the side effects, and `peek_queue` to read the messages. A peek is refused if it is known in
advance to be unsafe. If a message is found to be at its delivery limit during the peek, it is archived, because
requeuing would destroy it.
"""

from collections import Counter
from collections.abc import Callable
from dataclasses import replace
from itertools import count

from brokers.messages.reading import queue_lock
from brokers.messages.reading.peek.queue_read import BYTES_AT_MOST, READ_AT_MOST_S, PeekRun
from brokers.messages.reading.peek.report import PeekedMessage, PeekReport, build_peeked_message
from brokers.messages.reading.peek.streams import Start, read_stream
from brokers.messages.reading.peek.survey import QueueSurvey
from brokers.messages.reading.protocols.choice import ProtocolChoice, retry_after_conversion_error
from brokers.messages.reading.queues import facts
from brokers.messages.reading.queues.counts import wait_for_requeue
from brokers.messages.reading.queues.planning import (
    PeekMethod,
    PeekPlan,
)
from brokers.messages.reading.read_decision import (
    PeekRefusedError,
    apply_temporary_policy,
    decide_from_info,
    decide_read,
    refresh_queue_counts,
)
from brokers.messages.store.space import require_archive_space
from brokers.rabbitmq.amqp.connection import connect
from brokers.registry.models import Broker


def peek_queue(
    broker: Broker,
    vhost: str,
    queue: str,
    max_count: int,
    offset: Start = None,
    *,
    by_whom: str = "",
    allow_policy: bool | None = None,
    each: Callable[[PeekedMessage], None] | None = None,
    job_id: int | None = None,
    is_canceled: Callable[[], bool] | None = None,
) -> PeekReport:
    """Read up to `max_count` messages from the head of a queue, and then requeue them.

    For a stream, `offset` says where to start: a numeric offset, a time, "first" (the default) or "last".

    If the callback `each` is given, messages are passed to it instead of being collected in the report. The callback
    must be fast, because the messages stay unacknowledged until the peek ends. A running replay passes its `job_id`
    to peek at its own queue.

    A background job passes `is_canceled`, which ends the read as soon as the queue's order allows. Such a read has a
    longer time limit if the queue has no consumers.

    Raises PeekRefusedError, QueueBusyError or BrokerError.
    """
    # A second attempt leaves out the messages that the first has passed on.
    passed_on: Counter[str] = Counter()

    def attempt() -> PeekReport:
        repeated = passed_on.copy()

        def pass_on(message: PeekedMessage) -> None:
            if repeated[message.digest] > 0:
                repeated[message.digest] -= 1
            elif each:
                passed_on[message.digest] += 1
                # A copy would compute its digest again.
                position = next(positions)
                each(message if position == message.position else replace(message, position=position))

        add = pass_on if each else None
        # Lock the queue before planning, because other peeks and their guard policies change the facts.
        with queue_lock.lock_queue(broker, vhost, queue, job_id=job_id) as hold:
            info, plan = decide_read(broker, vhost, queue, max_count, allow_policy=allow_policy)
            if plan.method is not PeekMethod.OFFSET:
                return _peek_locked_queue(info, plan, hold, by_whom, add, is_canceled, allow_policy=allow_policy)
        return _peek_stream(broker, info, plan, offset, add, is_canceled)

    positions = count(1)
    return retry_after_conversion_error(attempt)


def _peek_stream(
    broker: Broker,
    info: facts.QueueInfo,
    plan: PeekPlan,
    offset: Start,
    each: Callable[[PeekedMessage], None] | None,
    is_canceled: Callable[[], bool] | None,
) -> PeekReport:
    report = PeekReport(info.facts, plan)
    add = each or report.messages.append
    # Reading a stream holds no messages, so an export needs no time limit.
    most, at_most_s = (None, None) if each else (BYTES_AT_MOST, READ_AT_MOST_S)
    vhost = info.record.vhost
    stream = info.record.name
    choice = ProtocolChoice(broker, vhost, stream)
    with connect(facts.get_queue_amqp_address(broker, vhost, info), "Warren: peek") as connection, choice.watch():
        protocol = choice.choose_for_stream(connection.server_version)
        for at, message in read_stream(connection, protocol, stream.encode(), plan.messages, offset, most, at_most_s):
            if is_canceled and is_canceled():
                break
            report.count += 1
            add(build_peeked_message(report.count, message, offset=at))
    return report


def _peek_locked_queue(
    info: facts.QueueInfo,
    plan: PeekPlan,
    hold: queue_lock.QueueLock,
    by_whom: str,
    each: Callable[[PeekedMessage], None] | None,
    is_canceled: Callable[[], bool] | None,
    *,
    allow_policy: bool | None,
) -> PeekReport:
    """Peek at a classic or quorum queue. Raises PeekRefusedError or BrokerError."""
    broker = hold.broker
    vhost = hold.vhost
    queue = hold.queue
    if plan.method in {PeekMethod.REFUSE, PeekMethod.ARCHIVE}:
        raise PeekRefusedError(plan, info.facts, queue)
    if plan.may_archive_all:
        require_archive_space()
    with connect(facts.get_queue_amqp_address(broker, vhost, info), "Warren: peek") as connection:
        info = refresh_queue_counts(connection, queue, info)
        ready, consumers = info.facts.ready, info.facts.consumers
        # The delivery counts are read from the messages themselves.
        info = replace(info, facts=replace(info.facts, highest_count=None))
        info, plan = apply_temporary_policy(hold, *decide_from_info(broker, info, allow_policy=allow_policy))
        if plan.method is not PeekMethod.RETURN:
            raise PeekRefusedError(plan, info.facts, queue)
        survey = QueueSurvey(hold, info, [connection], by_whom, is_canceled, is_for_peek=True)
        protocols = survey.choose_protocols(plan.messages)
        report = PeekReport(info.facts, plan, archived=survey.archived)
        most = None if each else BYTES_AT_MOST
        PeekRun(info, connection, report, each or report.messages.append, by_whom, most, hold, protocols).run(
            is_canceled
        )
        if report.count < plan.messages and not report.fewer:
            report.memory_limit = survey.memory_limit
            report.fewer = survey.fewer
        if ready is not None and not consumers:
            wait_for_requeue(connection, queue, ready - report.archived)
    rescued = hold.rescued
    hold.remove_temporary_policy()
    report.archived += hold.rescued - rescued
    return report
