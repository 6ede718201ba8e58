"""Detects replayed messages that failed again and are back in the queue they were replayed from."""

from collections import Counter
from collections.abc import Mapping

from django.db import transaction

from brokers.jobs.models import Job, JobState
from brokers.messages.ledger.replay_job import build_queue_lock_key
from brokers.messages.ledger.spec import REPLAY
from brokers.messages.ledger.watch_state import load_watch


def describe_test_batch(counts: Mapping[str, int]) -> str:
    """Return a prompt that reports how a replay's test batch went and asks the user to confirm the rest."""
    sent, died = counts["sent"], counts.get("came_back")
    opening = "Sent the first message" if sent == 1 else f"Sent the first {sent} messages"
    if not died:
        return f"{opening}. Confirm to replay the rest."
    back = "The message failed again" if sent == 1 else f"So far, {died} of them failed again"
    return f"{opening}. {back}. Confirm to replay the rest."


def describe_replay_result(counts: Mapping[str, int]) -> str:
    """Return one sentence that lists a finished replay's message counts by outcome."""
    done = next((name for name in ("deleted", "put_back") if name in counts), "sent")
    words = {
        "unroutable": "not delivered",
        "held": "held back",
        "damaged": "skipped as damaged",
        "in_doubt": "in doubt",
        "to_inbox": "archived",
        "sent_before": "handled earlier",
    }
    others = [f"{counts[name]:,} {word}" for name, word in words.items() if counts.get(name)]
    if counts.get("to_inbox") and not counts.get(done):
        return f"{', '.join(others)}."
    first = f"{counts.get(done, 0):,} {done.replace('_', ' ')}"
    return f"{', '.join([first, *others])}."


def record_repeated_failure_counts(tokens: Counter[str], broker_id: int, vhost: str, queue: str) -> None:
    """`tokens` maps each replay's ID to the number of its messages that have failed again and are back in the queue."""
    source = build_queue_lock_key(broker_id, vhost, queue)
    for token, number in tokens.items():
        if not token:
            continue
        with transaction.atomic():
            jobs = Job.objects.select_for_update().filter(kind=REPLAY, source=source, params__token=token)
            # A running replay counts them itself.
            job = jobs.exclude(state=JobState.RUNNING).first()
            if job is None or job.counts.get("came_back", 0) >= number:
                continue
            watch = load_watch(job.progress)
            if watch.sent_ms and queue not in watch.failure_queues:
                continue  # moved messages have returned to their work queue
            job.counts["came_back"] = number
            if job.state == JobState.WAITING:
                job.detail = describe_test_batch(job.counts)
            job.save(update_fields=["counts", "detail"])
