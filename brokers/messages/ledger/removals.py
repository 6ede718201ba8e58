"""Counts the messages that Warren has removed from a queue without RabbitMQ counting their acks."""

from django.db.models import Q

from brokers.messages.ledger import ledger
from brokers.messages.ledger.replay_job import get_exclusive_jobs
from brokers.messages.ledger.spec import REPLAY, parse_replay_spec
from brokers.messages.models import ArchivedMessage, QueueProtocol


def count_amqp10_removals(broker_id: int, vhost: str, queue: str, since_ms: int) -> int:
    """RabbitMQ counts no AMQP 1.0 acks per queue. A queue that is read over both protocols has all its removals."""
    place = {"broker": broker_id, "vhost": vhost, "queue": queue}
    if not QueueProtocol.objects.filter(**place).exists():
        return 0
    count = ArchivedMessage.objects.filter(**place, archived_ms__gte=since_ms).count()
    jobs = get_exclusive_jobs(broker_id, vhost, queue).filter(kind=REPLAY).exclude(ended_ms__lt=since_ms)
    for job_id, params in jobs.values_list("pk", "params"):
        spec = parse_replay_spec(params)
        if not spec.from_archive and not spec.archives:
            count += sum(1 for _ in ledger.iter_logged_messages(job_id, ledger.LEFT, Q(settled_ms__gte=since_ms)))
    return count
