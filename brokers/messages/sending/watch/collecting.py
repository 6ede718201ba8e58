"""Counts a replay's failures as they enter the archive, so that a collected queue needs no peek."""

from collections.abc import Mapping, Sequence
from functools import partial

from django.db import transaction

from brokers.core import clock
from brokers.jobs.models import ACTIVE, Job
from brokers.messages.followed.collected import get_collected_queues, request_collecting
from brokers.messages.ledger.spec import REPLAY, parse_replay_spec
from brokers.messages.ledger.watch_state import MAX_WATCH_MS, FailureQueue, Watch, load_watch
from brokers.messages.sending.watch.queues import count_removed_messages
from brokers.messages.sending.watch.repeat_failures import SentMessages, record_failures, update_failure_counts
from brokers.messages.sending.watch.results import save_watch
from brokers.messages.signals import replay_checked
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.dead_letters.deaths import SENT_BY
from brokers.rabbitmq.libraries import may_drop_headers
from brokers.rabbitmq.libraries.failures import read_sent_header

# If no message is collected for this long while some are waiting, the queue is treated like any other.
STALLED_MS = 20_000


def record_archived_failures(
    broker_id: int, vhost: str, queue: str, ids: Sequence[int], messages: Sequence[Delivery]
) -> None:
    """Call this in the transaction that stores the messages, before another job can remove them."""
    rows = dict(zip(ids, messages, strict=True))
    headers = {pk: read_sent_header(one.properties, SENT_BY) for pk, one in rows.items()}
    tokens = {pk: header.decode(errors="replace") for pk, header in headers.items() if header}
    jobs = _list_replays(broker_id, vhost, queue, set(tokens.values()))
    if not jobs:
        return
    unmarked = {pk: one for pk, one in rows.items() if pk not in tokens and may_drop_headers(one.properties, one.body)}
    for job, watch in jobs:
        sent = SentMessages(job, watch)
        candidates = [*unmarked.values(), *(rows[pk] for pk, token in tokens.items() if token == sent.token)]
        failed = set(map(sent.identify, candidates)) - {b""}
        record_failures(job.pk, queue, failed)
        if unmarked and job.follow_up_ms is not None:
            watched = watch.failure_queues[queue]
            # The messages ahead of these were queued before the replay, or a peek has seen them.
            arrivals = count_removed_messages(broker_id, vhost, queue, watched.since_ms) - watched.read_level
            _record_suspects(sent, queue, ids[max(0, len(ids) - arrivals) :], unmarked)
        if failed and job.state not in ACTIVE:
            _report_failures(job, watch, queue)


def _list_replays(broker_id: int, vhost: str, queue: str, tokens: set[str]) -> list[tuple[Job, Watch]]:
    """Return the replays that are watching a queue, or have watched it recently and have one of the tokens."""
    jobs = set(Job.objects.filter(follow_up_ms__gte=0))
    if others := [token for token in tokens - {job.params.get("token") for job in jobs} if token.isalnum()]:
        recent = Job.objects.filter(kind=REPLAY).exclude(ended_ms__lt=clock.now_ms() - MAX_WATCH_MS)
        jobs.update(recent.filter(params__token__in=others))
    found = []
    for job in sorted(jobs, key=lambda job: job.pk):
        watch = load_watch(job.progress)
        if queue in watch.failure_queues:
            spec = parse_replay_spec(job.params)
            if (spec.target_broker_id or job.broker_id, spec.target_vhost) == (broker_id, vhost):
                found.append((job, watch))
    return found


def _record_suspects(sent: SentMessages, queue: str, ids: Sequence[int], unmarked: Mapping[int, Delivery]) -> None:
    suspects = [b"%d" % pk for pk in ids if pk in unmarked and sent.may_include(unmarked[pk])]
    record_failures(sent.job.pk, queue, suspects, is_certain=False)


def _report_failures(job: Job, watch: Watch, queue: str) -> None:
    """Bring the replay's next check forward, or update its result if the checks have ended."""
    if job.follow_up_ms is not None:
        Job.objects.filter(pk=job.pk).exclude(state__in=ACTIVE).update(follow_up_ms=clock.now_ms())
        return
    update_failure_counts(job.pk, queue, watch.failure_queues[queue])
    save_watch(job, watch, None)
    transaction.on_commit(partial(replay_checked.send_robust, Job, job_id=job.pk))


def follow_collecting(job_id: int, broker_id: int, vhost: str, name: str, queue: FailureQueue) -> int | None:
    """Account for the collected messages. Return the number removed from the queue, or None if it isn't collected."""
    row = get_collected_queues().filter(broker=broker_id, vhost=vhost, queue=name).first()
    if row is None and not queue.is_collecting:
        return None
    now_ms = clock.now_ms()
    # In this order, each count includes everything that the previous one does.
    removed = count_removed_messages(broker_id, vhost, name, queue.since_ms)
    update_failure_counts(job_id, name, queue)
    queue.record_collected(removed, (row.drained_ms or 0) if row else 0, now_ms)
    is_stalled = queue.awaited_ms > 0 and now_ms - max(queue.awaited_ms, queue.collected_ms) > STALLED_MS
    queue.is_collecting = row is not None and not row.reason and not is_stalled
    return removed


def request_unread_messages(broker_id: int, vhost: str, name: str, queue: FailureQueue) -> None:
    if queue.is_collecting and not queue.awaited_ms:
        queue.awaited_ms = clock.now_ms()
        request_collecting(broker_id, vhost, name)
