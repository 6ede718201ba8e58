"""Finds the replays whose results a scan doesn't show yet."""

from collections.abc import Iterable
from dataclasses import dataclass

from django.db.models import Q

from brokers.core.large_tables import match_unindexed
from brokers.jobs.models import Job
from brokers.messages.ledger.replay_job import build_queue_lock_key
from brokers.messages.ledger.spec import REPLAY, parse_replay_spec
from brokers.messages.ledger.watch_state import MAX_WATCH_MS, load_watch
from brokers.messages.models import Scan
from brokers.messages.sending.watch.replay_outcome import Outcome, ReplayResult, get_replay_result

_SHOWN = 3


@dataclass(frozen=True, slots=True)
class RecentReplay:
    id: int
    queue: str
    result: ReplayResult


def list_unsuccessful_replays(scans: Iterable[Scan], group_key: str = "") -> list[RecentReplay]:
    """Return the replays that changed after these scans and are not known to have succeeded, failures first."""
    scanned_ms = {build_queue_lock_key(scan.broker_id, scan.vhost, scan.queue): scan.scanned_ms or 0 for scan in scans}
    since = Q(ended_ms=None) | Q(ended_ms__gte=min(scanned_ms.values(), default=0) - MAX_WATCH_MS)
    found = []
    for job in Job.objects.filter(
        since, match_unindexed("kind", REPLAY), source__in=scanned_ms, counts__sent__gt=0
    ).order_by("-pk"):
        spec = parse_replay_spec(job.params)
        is_other_group = group_key and spec.select.group_keys and group_key not in spec.select.group_keys
        watch = load_watch(job.progress)
        changed_ms = max([watch.sent_ms, *(queue.grown_ms for queue in watch.failure_queues.values())])
        if not is_other_group and changed_ms >= scanned_ms[job.source]:
            found.append(RecentReplay(job.pk, spec.queue, get_replay_result(job, spec)))
    found.sort(key=lambda replay: not replay.result.has_failures)
    return [replay for replay in found if replay.result.outcome is not Outcome.SUCCEEDED][:_SHOWN]
