"""Checks every collected queue for TTL changes and other readers, even while it is empty or stopped."""

import logging
import math
from collections import Counter
from typing import Final

from brokers.core.text.formats import format_duration
from brokers.jobs.periodic.parts import record_failure, record_skip
from brokers.messages.follow.collecting import other_readers, retention
from brokers.messages.follow.collecting.session import Session
from brokers.messages.followed.collected import get_collected_queues
from brokers.messages.followed.models import CollectedQueue
from brokers.messages.reading.queues.facts import QueueInfo
from brokers.messages.reading.queues.free_space import get_limits_that_drop_messages, get_limits_that_reject_messages
from brokers.rabbitmq.errors import BrokerError, NotFoundError, UnreachableError
from brokers.registry.models import Broker

logger = logging.getLogger(__name__)

# More queues take turns, one group in each run. Reading and expiry make their own checks first.
MAX_QUEUES: Final = 100
_runs_by_broker: Counter[int] = Counter()


def check_collected_queues(broker_id: int) -> None:
    """This uses only the management API, because an AMQP request would keep a queue from idling or expiring."""
    session = Session(Broker.objects.get(pk=broker_id))
    rows = get_collected_queues().filter(broker=broker_id)
    ids = list(rows.order_by("vhost", "pk").values_list("pk", flat=True))
    groups = math.ceil(len(ids) / MAX_QUEUES) or 1
    _runs_by_broker[broker_id] += 1
    first = _runs_by_broker[broker_id] % groups * MAX_QUEUES
    for pk in ids[first : first + MAX_QUEUES]:
        try:
            if row := rows.filter(pk=pk).first():
                _check_queue(session, row)
        except NotFoundError:
            continue  # the queue's next turn reports this
        except UnreachableError:
            record_skip()  # polling reports this
            return
        except BrokerError as error:
            logger.warning("Could not check a collected queue on %s: %s", session.broker.name, error.detail)
            record_failure(error.detail)


def _check_queue(session: Session, row: CollectedQueue) -> None:
    rows = CollectedQueue.objects.filter(pk=row.pk)
    info = session.fetch_queue_info(row.vhost, row.queue)
    retention.sync_retention(row, retention.compute_operator_ttl(info))
    if (limits := describe_limits(info)) != row.limits:
        rows.update(limits=limits)
    if obstacle := other_readers.check_readers(session, row, info, is_idle=True):
        rows.filter(reason="").update(**obstacle._asdict())


def describe_limits(info: QueueInfo) -> str:
    """Return the settings by which RabbitMQ drops or rejects the messages that Warren leaves in the queue."""
    lengths = get_limits_that_drop_messages(info.record) | get_limits_that_reject_messages(info.record)
    limits = [f"a {name} of {most:,}" for name, most in lengths.items()]
    if info.facts.expires_ms is not None:
        limits.insert(0, f"a message TTL of {format_duration(info.facts.expires_ms / 1000)}")
    return " and ".join(limits)
