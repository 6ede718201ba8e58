"""Lists all the messages that Warren stores, with why and until when, limited to what a user can see."""

import datetime as dt
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Final

from django.db.models import Case, Count, Max, Min, Q, Sum, Value, When
from django.db.models.functions import Coalesce
from django.urls import reverse

from brokers.core import clock
from brokers.core.text.queue_links import build_dead_letters_url, get_archive_url
from brokers.jobs.models import Job
from brokers.messages.index.store import get_usable_scans
from brokers.messages.ledger.spec import DeleteSpec, parse_replay_spec
from brokers.messages.models import Reason, ScanKind
from brokers.messages.store.damage import get_damaged_segments
from brokers.messages.store.safety_copies import get_safety_copies
from brokers.messages.store.segments import get_segments
from brokers.messages.store.space import load_settings
from brokers.messages.store.storage import get_stored_messages
from brokers.registry.models import Broker
from dashboard.accounts.rights import Permission, Rights
from dashboard.messages.queries.scan_status import datetime_from_ms

_DAMAGED: Final = "Damaged. Restore a backup, or delete the messages under Problems."
# A broker ID, a vhost and a queue name.
_Queue = tuple[int, str, str]


@dataclass(slots=True)
class ArchiveRow:
    """Messages from one queue that are kept together. A URL is empty if the user lacks the permission for it."""

    broker: Broker
    vhost: str
    queue: str
    counts_by_reason: Counter[str] = field(default_factory=Counter)
    # The first expiry, and what ends the storage of the messages that have none.
    expires_at: dt.datetime | None = None
    kept_until: str = ""
    job_id: int | None = None
    url: str = ""
    replay_url: str = ""
    put_back_url: str = ""
    allow_replay_url: str = ""

    @property
    def count(self) -> int:
        return self.counts_by_reason.total()

    @property
    def readable_count(self) -> int:
        return self.count - self.counts_by_reason[_DAMAGED]

    @property
    def reasons(self) -> list[tuple[str, int]]:
        return self.counts_by_reason.most_common()

    def add_expiry(self, at_ms: int | None) -> None:
        times = filter(None, (self.expires_at, datetime_from_ms(at_ms)))
        self.expires_at = min(times, default=None)


class ArchiveListing:
    """The rows of the Archive page. An empty `broker_id` or `vhost` doesn't filter."""

    def __init__(self, rights: Rights, broker_id: int | None, vhost: str) -> None:
        self._rights = rights
        self._brokers = Broker.objects.in_bulk()
        self._scope = {name: value for name, value in {"broker": broker_id, "vhost": vhost}.items() if value}
        self.waiting = sorted(self._list_waiting_messages(), key=lambda row: (-row.count, row.queue))
        self.copies = [
            *self._list_safety_copies(),
            *self._iter_edits(),
            *self._iter_undo_copies(),
            *self._iter_scans(),
        ]

    def _can_see(self, queue: _Queue) -> bool:
        broker_id, vhost, _ = queue
        return broker_id in self._brokers and self._rights.can_see_vhost(broker_id, vhost)

    def _may(self, permission: Permission, row: ArchiveRow) -> bool:
        return self._rights.has_permission(permission, row.broker.pk, row.vhost, row.queue)

    def _create_row(self, queue: _Queue) -> ArchiveRow:
        broker_id, vhost, name = queue
        return ArchiveRow(self._brokers[broker_id], vhost, name)

    def _list_waiting_messages(self) -> list[ArchiveRow]:
        """Return one row per queue, with the messages that failure groups and Replay all include."""
        retention_days = load_settings().retention_days
        messages = get_stored_messages().filter(**self._scope).annotate(reason=_build_reason_expression())
        totals = messages.values_list("broker", "vhost", "queue", "reason").annotate(
            Count("pk"), Count("expires_ms"), Min("expires_ms"), since_ms=Min(Coalesce("left_ms", "archived_ms"))
        )
        rows: dict[_Queue, ArchiveRow] = {}
        for broker_id, vhost, name, reason, count, count_with_ttl, ttl_ends_ms, since_ms in totals:
            queue = broker_id, vhost, name
            if not self._can_see(queue):
                continue
            row = rows.setdefault(queue, self._create_row(queue))
            row.counts_by_reason[reason] = count
            if reason == _DAMAGED or (count_with_ttl < count and not retention_days):
                row.kept_until = "replayed or deleted"
            if reason != _DAMAGED:
                row.add_expiry(ttl_ends_ms)
                row.add_expiry(since_ms + retention_days * clock.DAY_MS if retention_days else None)
            if self._may(Permission.PEEK, row):
                row.url = get_archive_url(*queue)
            if reason != _DAMAGED and self._may(Permission.REPLAY, row):
                query = {"vhost": vhost, "name": name, "archived": 1}
                row.replay_url = reverse("pages:replay_selection", args=[broker_id], query=query)
        return list(rows.values())

    def _list_safety_copies(self) -> list[ArchiveRow]:
        """Return one row per queue and replay, newest first."""
        copies = get_safety_copies().filter(**self._scope).values_list("broker", "vhost", "queue", "job", "note")
        totals = copies.annotate(Count("pk"), last_id=Max("pk")).order_by("-last_id")
        rows: dict[tuple[_Queue, int | None], ArchiveRow] = {}
        for broker_id, vhost, name, job_id, note, count, last_id in totals:
            queue = broker_id, vhost, name
            if not self._can_see(queue):
                continue
            if (queue, job_id) not in rows:
                rows[queue, job_id] = self._create_safety_copy_row(queue, job_id, last_id)
            rows[queue, job_id].counts_by_reason[f"No proof of delivery. {note}"] = count
        return list(rows.values())

    def _create_safety_copy_row(self, queue: _Queue, job_id: int | None, last_id: int) -> ArchiveRow:
        row = self._create_row(queue)
        row.job_id = job_id
        row.kept_until = "deleted"
        query = {"vhost": row.vhost, "name": row.queue, "replay": job_id or 0}
        if self._may(Permission.PEEK, row):
            row.url = reverse("pages:safety_copies", args=[row.broker.pk], query=query)
        if self._may(Permission.REPLAY, row):
            query["last"] = last_id
            row.allow_replay_url = reverse("pages:safety_copies_move", args=[row.broker.pk], query=query)
        return row

    def _iter_edits(self) -> Iterator[ArchiveRow]:
        for job in Job.objects.filter(pk__in=get_segments(Reason.EDIT).values("job_id")).order_by("-pk"):
            spec = parse_replay_spec(job.params)
            queue = job.broker_id or 0, spec.vhost, spec.queue
            is_in_scope = self._scope.items() <= {"broker": job.broker_id, "vhost": spec.vhost}.items()
            if is_in_scope and self._can_see(queue):
                row = self._create_row(queue)
                row.counts_by_reason["Edited for a replay that has no confirm yet."] = 1
                row.kept_until = "sent or erased"
                row.job_id = job.pk
                yield row

    def _iter_undo_copies(self) -> Iterator[ArchiveRow]:
        """Yield one row per job, newest first."""
        scope = {f"key__{name}": value for name, value in self._scope.items()}
        segments = get_segments(Reason.UNDO).filter(**scope)
        jobs = Job.objects.filter(pk__in=segments.values("job_id")).only("state", "params").in_bulk()
        per_job = segments.values_list("key__broker", "key__vhost", "key__queue", "job_id").order_by("-job_id")
        totals = per_job.annotate(Sum("count"), Min("expires_ms"), unanswered=Count("pk", filter=Q(expires_ms=None)))
        for broker_id, vhost, name, job_id, count, expires_ms, unanswered in totals:
            queue = broker_id, vhost, name
            if not self._can_see(queue):
                continue
            job = jobs.get(job_id)
            row = self._create_row(queue)
            row.counts_by_reason[_describe_undo_copies(job)] = count
            row.add_expiry(expires_ms)
            if unanswered:
                row.kept_until = "answered on the job’s page"
            row.job_id = job.pk if job else None
            if job and not job.is_live and self._may(Permission.REPLAY, row):
                row.put_back_url = reverse("pages:undo_put_back", args=[job_id])
            yield row

    def _iter_scans(self) -> Iterator[ArchiveRow]:
        scans = get_usable_scans().filter(kind=ScanKind.PEEK, **self._scope).order_by("queue", "pk")
        stored = get_segments(Reason.PEEKED).filter(key__scan_id__in=scans.values("pk"))
        counts = dict(stored.values_list("key__scan_id").annotate(Sum("count")))
        for pk, broker_id, vhost, name, expires_ms in scans.values_list("pk", "broker", "vhost", "queue", "expires_ms"):
            queue = broker_id, vhost, name
            if not (count := counts.get(pk)) or not self._can_see(queue):
                continue
            row = self._create_row(queue)
            row.counts_by_reason["Copied by peeks, which removed nothing from the queue."] = count
            row.add_expiry(expires_ms)
            if self._may(Permission.PEEK, row):
                row.url = f"{build_dead_letters_url(*queue)}&archived=0"
            yield row


def _build_reason_expression() -> Case:
    """A note can quote a routing key or a target, which not every user may see. So the page gets fixed texts."""
    is_rescued = Q(note__contains="would have destroyed") | Q(note__contains="would have dropped")
    return Case(
        When(segment__in=get_damaged_segments(), then=Value(_DAMAGED)),
        When(left_ms__isnull=False, then=Value("No proof of delivery. A user allowed a replay.")),
        When(is_rescued, then=Value("Saved by Warren, because RabbitMQ would have dropped the messages.")),
        When(note__startswith="Put back", then=Value("Put back by a user.")),
        When(archived_by="", then=Value("Moved here by following the queue.")),
        When(note="", then=Value("Archived by a user.")),
        default=Value("Archived by a user, or by a replay that didn’t send the messages."),
    )


def _describe_undo_copies(job: Job | None) -> str:
    if job is None:
        return "Kept for undo."
    spec = parse_replay_spec(job.params)
    if spec.is_put_back:
        return "Already put back. Kept for undo."
    return "Deleted. Kept for undo." if isinstance(spec, DeleteSpec) else "Already sent. Kept for undo."
