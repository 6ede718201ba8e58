"""Carries notes and history over to other failure groups when the same messages are grouped differently.

That happens when a failure mapping changes, or when a scan is analyzed again with a new grouping version.
"""

from collections.abc import Sequence

from django.db.models import Q

from brokers.messages.content.reading import ContentReader
from brokers.messages.models import FailureGroup, GroupEvent, Scan, ScanGroup
from brokers.rabbitmq.amqp.raw_message import RawMessage


class Regrouping:
    """Finds the stored groups that the messages of a group belonged to."""

    def __init__(self, scan: Scan, reader: ContentReader) -> None:
        self._groups = FailureGroup.objects.filter(broker_id=scan.broker_id, vhost=scan.vhost, queue=scan.queue)
        self._reader = reader
        self._listed = set(scan.groups.values_list("group__key", flat=True))
        self._former_keys: dict[str, set[str]] = {}
        # Most arrivals join a listed group, so the queue's past groups are loaded only when needed.
        self._has_loaded = False
        self._known: set[str] = set()
        self._with_history: dict[str, FailureGroup] = {}

    def _load_past_groups(self) -> None:
        with_history = self._groups.filter(Q(events__isnull=False) | Q(silenced=True)).distinct()
        self._known = set(self._groups.values_list("key", flat=True))
        self._with_history = {group.key: group for group in with_history}
        self._has_loaded = True

    def add_message(self, message: RawMessage, key: str, failed_s: int | None, last_key: str) -> None:
        """Record which group a message was in before it got `key`. `last_key` is empty for a newly stored message."""
        if last_key == key or (not last_key and key in self._listed):
            return
        if not self._has_loaded:
            self._load_past_groups()
        if not self._with_history or (not last_key and key in self._known):
            return
        for former in {last_key} if last_key else self._reader.read(message).list_former_group_keys():
            group = self._with_history.get(former)
            # A later failure was never in that group, and may be a new problem that must not start out silenced.
            if group is not None and (last_key or (failed_s or 0) * 1000 <= group.read_ms):
                self._former_keys.setdefault(key, set()).add(former)

    def carry_over(self, rows: Sequence[ScanGroup]) -> None:
        """Call this with a scan's changed groups, in the transaction that has saved them."""
        for row in rows:
            self._copy_history(row.group)

    def _copy_history(self, group: FailureGroup) -> None:
        """Give a group the history of its messages' former groups. Those groups keep theirs."""
        former = [self._with_history[key] for key in self._former_keys.get(group.key, ())]
        if not former:
            return
        # The groups that one group was split into have copies of the same events.
        events = {
            _identify_event(event): event for event in GroupEvent.objects.filter(group__in=former).order_by("count")
        }
        for own in group.events.all():
            events.pop(_identify_event(own), None)
        for event in events.values():
            event.pk, event.group = None, group
        GroupEvent.objects.bulk_create(events.values(), 100)
        if group.key not in self._known:
            group.silenced = all(one.silenced for one in former)
        group.first_failure_s = min(filter(None, (one.first_failure_s for one in (group, *former))), default=None)
        group.save(update_fields=["silenced", "first_failure_s"])


def _identify_event(event: GroupEvent) -> tuple[object, ...]:
    """Return a value that is unique among one group's events."""
    return event.kind, event.job_id or event.at_ms, event.scan_number, event.text
