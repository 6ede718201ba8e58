"""Audited actions on scans, which read a queue's messages and group them by the cause of their failure.

Each action requires the peek permission.
"""

from __future__ import annotations

import datetime as dt
from contextlib import AbstractContextManager, suppress

from django.db import transaction

from brokers import clock
from brokers.jobs.models import LIVE, Job
from brokers.jobs.services import BusyError, JobEndedError, cancel_job
from brokers.messages.models import FailureGroup, GroupEvent, Scan
from brokers.messages.scans import job as scanning
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionOutcome, Actor, AuditedAction, act
from dashboard.accounts.models import AuditEntry
from dashboard.accounts.rights import Permission


def start_scan(actor: Actor, broker: Broker, vhost: str, queue: str, limit: int, *, is_archive: bool = False) -> Job:
    """Start a job that scans a queue's messages, and return it. If such a job is already running, return that one."""
    with _begin_audited_scan_action(actor, "scan", broker, vhost, queue, messages=limit) as done:
        try:
            with transaction.atomic():
                if is_archive:
                    job = scanning.start_archive_scan(broker, vhost, queue, actor.who)
                else:
                    job = scanning.start_scan(broker, vhost, queue, limit, actor.who)
                done.hand_over_to_background_job(job)
        except BusyError as busy:
            done.detail = "A scan of this queue was already in progress."
            return busy.job
    return job


def cancel_scan(actor: Actor, broker: Broker, vhost: str, queue: str, *, is_archive: bool = False) -> None:
    """Stop a scan that is in progress. The previous scan stays available."""
    with _begin_audited_scan_action(actor, "cancel_scan", broker, vhost, queue):
        for job in scanning.get_scan_jobs(broker.pk, vhost, queue, is_archive=is_archive).filter(state__in=LIVE):
            with suppress(JobEndedError):
                cancel_job(job.pk)


def record_export_in_audit_log(actor: Actor, scan: Scan, count: int) -> None:
    with _begin_audited_scan_action(actor, "export", scan.broker, scan.vhost, scan.queue, messages=count) as done:
        done.detail = f"Started a download from the {'archive' if scan.is_archive else 'scan'}."


def record_scan_view_in_audit_log(actor: Actor, scan: Scan) -> None:
    """Record in the audit log that a user viewed a scan's messages. Repeat views by the same user aren't recorded."""
    if actor.who == scan.by_whom:
        return
    since = dt.datetime.fromtimestamp((scan.scanned_ms or 0) / 1000, dt.UTC)
    views = AuditEntry.objects.filter(who=actor.who, action="letters.view_scan", at__gte=since)
    if not views.filter(intent__scan=scan.pk, outcome=ActionOutcome.DONE).exists():
        with _begin_audited_scan_action(actor, "view_scan", scan.broker, scan.vhost, scan.queue, scan=scan.pk):
            pass


def discard_scan(actor: Actor, broker: Broker, vhost: str, queue: str, *, is_archive: bool = False) -> None:
    """Delete the copies of a queue's messages that Warren stored when it scanned the queue or its archive.

    The queue itself and the history of its failures are not affected.
    """
    with _begin_audited_scan_action(actor, "discard_scan", broker, vhost, queue):
        scanning.discard_scans(broker.scans.filter(vhost=vhost, queue=queue, is_archive=is_archive, is_ready=True))


def add_note(actor: Actor, group: FailureGroup, text: str) -> GroupEvent:
    """Add a note to a group of failed messages."""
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
            if FailureGroup.objects.filter(pk=group.pk, silenced=not silenced).update(silenced=silenced):
                kind = GroupEvent.Kind.SILENCED if silenced else GroupEvent.Kind.UNSILENCED
                group.events.create(kind=kind, at_ms=clock.now_ms(), by_whom=actor.who[:150])
        group.silenced = silenced
        done.detail = "Silenced the group." if silenced else "Unsilenced the group."


def _begin_audited_scan_action(
    actor: Actor, verb: str, broker: Broker, vhost: str, queue: str, **intent: object
) -> AbstractContextManager[AuditedAction]:
    action = f"letters.{verb}"
    return act(
        actor, action, needs=None, permission=Permission.PEEK, broker=broker, vhost=vhost, subject=queue, intent=intent
    )
