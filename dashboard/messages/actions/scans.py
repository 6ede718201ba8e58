"""Audited actions on scans, which read a queue's messages and group them by the cause of their failure.

Each action requires the peek permission.
"""

import datetime as dt
from contextlib import AbstractContextManager, suppress

from django.db import transaction

from brokers.core import clock
from brokers.findings.silences.models import Silence, Until
from brokers.jobs.models import LIVE
from brokers.jobs.services import BusyError, JobEndedError, cancel_job
from brokers.messages.index.changes import mark_changed
from brokers.messages.index.store import get_scan_jobs
from brokers.messages.index.upkeep import discard_scans, find_archive, update_archive_scan
from brokers.messages.jobs.peek import job as scanning
from brokers.messages.models import FailureGroup, GroupEvent, Scan, ScanKind
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionOutcome, Actor, AuditedAction
from dashboard.accounts.models import AuditEntry
from dashboard.accounts.rights import Permission
from dashboard.messages.actions.queue_audit import act_on_queue


def start_scan(
    actor: Actor,
    broker: Broker,
    vhost: str,
    queue: str,
    limit: int,
    *,
    is_archive: bool = False,
    allow_policy: bool | None = None,
) -> None:
    """Start a job that scans a queue, unless one is running. An archive's scan is compared with the archive instead."""
    with _begin_audited_scan_action(actor, "scan", broker, vhost, queue, messages=limit) as done:
        if is_archive:
            mark_changed(broker.pk, vhost, queue, ScanKind.ARCHIVE)
            update_archive_scan(find_archive(broker.pk, vhost, queue))
            return
        try:
            with transaction.atomic():
                job = scanning.start_scan(broker, vhost, queue, limit, actor.who, allow_policy=allow_policy)
                done.hand_over_to_background_job(job)
        except BusyError:
            done.detail = "A peek at this queue was already in progress."


def cancel_scan(actor: Actor, broker: Broker, vhost: str, queue: str, *, is_archive: bool = False) -> None:
    """Stop a scan that is in progress. The previous scan stays available. An archive has no scan job to stop."""
    with _begin_audited_scan_action(actor, "cancel_scan", broker, vhost, queue):
        for job in () if is_archive else get_scan_jobs(broker.pk, vhost, queue).filter(state__in=LIVE):
            with suppress(JobEndedError):
                cancel_job(job.pk)


def record_export_in_audit_log(actor: Actor, scan: Scan, count: int) -> None:
    with _begin_audited_scan_action(actor, "export", scan.broker, scan.vhost, scan.queue, messages=count) as done:
        done.detail = f"Started a download from the {'archive' if scan.is_archive else 'scan'}."


def record_scan_view_in_audit_log(actor: Actor, scan: Scan) -> None:
    """Record in the audit log that a user viewed a scan's messages. Repeat views by the same user aren't recorded."""
    if actor.who == scan.by_whom:
        return
    # An archive's scan changes with each arrival, so a view of it is recorded once an hour.
    since_ms = (scan.scanned_ms or 0) if scan.is_peek else clock.now_ms() - clock.HOUR_MS
    since = dt.datetime.fromtimestamp(since_ms / 1000, dt.UTC)
    views = AuditEntry.objects.filter(who=actor.who, action="letters.view_scan", at__gte=since)
    if not views.filter(intent__scan=scan.pk, outcome=ActionOutcome.DONE).exists():
        with _begin_audited_scan_action(actor, "view_scan", scan.broker, scan.vhost, scan.queue, scan=scan.pk):
            pass


def discard_scan(actor: Actor, broker: Broker, vhost: str, queue: str, *, is_archive: bool = False) -> None:
    """Delete the stored copies of a scan's messages. The queue and the history of its failures are not affected."""
    with _begin_audited_scan_action(actor, "discard_scan", broker, vhost, queue):
        scans = broker.scans.filter(vhost=vhost, queue=queue, kind=ScanKind.choose(is_archive=is_archive))
        discard_scans(scans if is_archive else scans.filter(revision__gt=0))
        if is_archive and find_archive(broker.pk, vhost, queue).size:
            mark_changed(broker.pk, vhost, queue, ScanKind.ARCHIVE)


def add_note(actor: Actor, group: FailureGroup, text: str) -> GroupEvent:
    # The audit log has more readers than the group, and a note may quote a message.
    with _begin_audited_scan_action(
        actor, "describe_group", group.broker, group.vhost, group.queue, group=group.key
    ) as done:
        note = group.events.create(kind=GroupEvent.Kind.NOTE, at_ms=clock.now_ms(), by_whom=actor.who[:150], text=text)
        done.detail = "Added a note."
    return note


def set_group_silenced(actor: Actor, group: FailureGroup, *, silenced: bool) -> None:
    """Silence or unsilence a group of failed messages. Silenced groups are listed last."""
    with _begin_audited_scan_action(
        actor, "describe_group", group.broker, group.vhost, group.queue, group=group.key
    ) as done:
        with transaction.atomic():
            group.refresh_from_db(fields=["silence"], from_queryset=FailureGroup.objects.select_for_update())
            if silenced != group.silenced:
                _toggle_silence(group, actor.who[:150])
        done.detail = "Silenced the group." if silenced else "Unsilenced the group."


def _toggle_silence(group: FailureGroup, who: str) -> None:
    now_ms = clock.now_ms()
    former = Silence.objects.filter(pk=group.silence_id or 0)
    place = {"broker_id": group.broker_id, "vhost": group.vhost, "kind": "queue", "name": group.queue}
    silence = Silence(until=Until.UNDONE, title="Failure group", created_by=who, created_ms=now_ms, **place)
    if not group.silenced:
        silence.save()
    group.silence_id = silence.pk
    group.save(update_fields=["silence"])
    former.filter(groups=None).delete()
    kind = GroupEvent.Kind.SILENCED if group.silenced else GroupEvent.Kind.UNSILENCED
    group.events.create(kind=kind, at_ms=now_ms, by_whom=who)


def _begin_audited_scan_action(
    actor: Actor, verb: str, broker: Broker, vhost: str, queue: str, **intent: object
) -> AbstractContextManager[AuditedAction]:
    return act_on_queue(actor, f"letters.{verb}", Permission.PEEK, broker, vhost, queue, intent)
