"""Finds the brokers that are due for a scan or collecting. Celery beat loads this module, so it imports little."""

from django.db.models import QuerySet

from brokers.core.due_queries import build_due_query
from brokers.messages.followed.models import AutoScanRule, AutoScanSchedule, CollectedQueue, FollowMode

# No pause is this long, unless the clock was set back.
_LONGEST_PAUSE_MS = 300_000
COLLECTED_QUEUES = build_due_query(CollectedQueue)
_RESTING = build_due_query(
    AutoScanSchedule, f"due_ms BETWEEN %(now)s + 1 AND %(now)s + {_LONGEST_PAUSE_MS}", "broker_id"
)
DUE_RULES = build_due_query(AutoScanRule, f"broker_id NOT IN ({_RESTING})")


def find_due_rules(now_ms: int) -> QuerySet[AutoScanRule]:
    resting = (now_ms + 1, now_ms + _LONGEST_PAUSE_MS)
    return AutoScanRule.objects.filter(broker__paused=False).exclude(broker__auto_scan_schedule__due_ms__range=resting)


def list_due_broker_ids(now_ms: int) -> list[int]:
    return sorted(set(find_due_rules(now_ms).values_list("broker_id", flat=True)))


def list_collecting_broker_ids(now_ms: int) -> list[int]:
    if not CollectedQueue.objects.exists():
        return []
    resting = (now_ms + 1, now_ms + _LONGEST_PAUSE_MS)
    rules = AutoScanRule.objects.filter(mode=FollowMode.COLLECT, broker__paused=False)
    due = rules.exclude(broker__auto_scan_schedule__collect_due_ms__range=resting)
    return sorted(set(due.values_list("broker_id", flat=True)))


def list_brokers_with_collected_queues(_now_ms: int) -> list[int]:
    rows = CollectedQueue.objects.filter(rule__mode=FollowMode.COLLECT, broker__paused=False)
    return sorted(set(rows.values_list("broker_id", flat=True)))
