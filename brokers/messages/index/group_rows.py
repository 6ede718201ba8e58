"""Saves and finds a scan's failure groups and their counts."""

from collections import Counter
from collections.abc import Mapping
from typing import Final

from django.db.models.fields.json import KT

from brokers.core.nul_characters import remove_nul_characters
from brokers.jobs.models import Job
from brokers.messages.content.grouping import VERSION
from brokers.messages.followed.collected import is_collected
from brokers.messages.index.index import GroupSummary, load_summary
from brokers.messages.index.store import get_usable_scans
from brokers.messages.ledger import dead_lettered_again
from brokers.messages.ledger.replay_job import build_queue_lock_key
from brokers.messages.ledger.spec import REPLAY
from brokers.messages.models import FailureGroup, GroupEvent, Scan, ScanGroup

MAX_GROUPS: Final = 500
# The key of the group that collects the messages of all further groups.
OTHER: Final = "other"
OTHER_SUMMARY: Final = GroupSummary(
    "Other failures", "Other failures", f"Messages beyond the first {MAX_GROUPS} groups"
)
REMOVED_SUMMARY: Final = GroupSummary("Removed messages", "Removed messages")
TREND_POINTS: Final = 48


def remove_message_text(summary: GroupSummary) -> GroupSummary:
    """Describe a group whose messages were erased. Without an exception type, even the name can be their text."""
    name = summary.name if summary.exception or not summary.message else REMOVED_SUMMARY.name
    return GroupSummary(
        name, name, exception=summary.exception, source_queue=summary.source_queue, reason=summary.reason
    )


def link_failure_groups(scan: Scan, groups: Mapping[str, ScanGroup]) -> None:
    """Set each row's failure group, which is created or updated by its key."""
    place = {"broker_id": scan.broker_id, "vhost": scan.vhost, "queue": scan.queue}
    known = {group.key: group for group in FailureGroup.objects.filter(**place, key__in=groups)}
    for key, scanned in sorted(groups.items()):
        summary = load_summary(scan, scanned)
        # The scans of a queue and of its archive can find a group at the same time.
        group = known.get(key) or FailureGroup.objects.get_or_create(key=key, defaults={"read_ms": 0}, **place)[0]
        # Without an exception type, the name can be text from a message, which isn't stored unencrypted.
        group.title = remove_nul_characters(summary.name) if summary.exception or not summary.message else ""
        group.read_ms = max(group.read_ms, scan.scanned_ms or 0)
        group.first_failure_s = min(filter(None, (group.first_failure_s, scanned.first_failure_s)), default=None)
        group.grouping_version = VERSION
        group.save(update_fields=["grouping_version", "title", "read_ms", "first_failure_s"])
        scanned.group = group


def save_repeated_failures(scan: Scan, returns: Mapping[str, Mapping[int, tuple[int, int]]]) -> None:
    """`returns` has a count and the last failure time, by replay token and failure group ID."""
    scanned_ms = scan.scanned_ms or 0
    jobs = Job.objects.filter(kind=REPLAY, source=build_queue_lock_key(scan.broker_id, scan.vhost, scan.queue))
    for job_id, token, created_ms in jobs.values_list("pk", KT("params__token"), "created_ms"):
        if token not in returns:
            continue
        total = sum(count for count, _ in returns[token].values())
        dead_lettered_again.record_repeated_failure_counts(
            Counter({token: total}), scan.broker_id, scan.vhost, scan.queue
        )
        for group_id, (count, last_s) in returns[token].items():
            last_ms = last_s * 1000 + 999
            # Some libraries keep the time of the first failure. Then only the scan's time is known.
            at_ms = min(last_ms, scanned_ms) if last_ms >= created_ms else scanned_ms
            event, _ = GroupEvent.objects.get_or_create(
                group_id=group_id, kind=GroupEvent.Kind.CAME_BACK, job_id=job_id, defaults={"at_ms": at_ms}
            )
            GroupEvent.objects.filter(pk=event.pk, count__lt=count).update(count=count, at_ms=at_ms)


def find_scanned_group(group_id: int) -> ScanGroup | None:
    """Return a failure group's entry in a scan. The archive's scan comes first only if the queue is collected."""
    scanned = ScanGroup.objects.filter(group_id=group_id, scan__in=get_usable_scans())
    rows = list(scanned.select_related("scan").order_by("-scan__kind"))
    if len(rows) > 1 and is_collected(rows[0].scan.broker_id, rows[0].scan.vhost, rows[0].scan.queue):
        return rows[-1]
    return rows[0] if rows else None
