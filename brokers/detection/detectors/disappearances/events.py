"""Joins the queues that lost their messages together into one event, and describes it."""

import math
from collections.abc import Sequence
from enum import StrEnum

import msgspec
from django.urls import reverse

from brokers.core.clock import MINUTE_MS
from brokers.core.severity import Severity
from brokers.core.text import formats
from brokers.core.text.wording import format_quantity, format_truncated_list
from brokers.findings import faults
from brokers.findings.finding import Finding
from brokers.topology.models import DefinitionsCopy

# Losses of one object that are this close together are one event.
_TOGETHER_MS = 2 * MINUTE_MS
# More queues than this in one vhost are reported on the vhost.
_SEPARATE_QUEUES = 3
_LISTED_QUEUES = 100


class Cause(StrEnum):
    """The values are stored."""

    PURGED = "purged"
    DELETED = "deleted"
    EXPIRED = "expired"
    REDECLARED = "redeclared"
    GONE_AFTER_RESTART = "gone_after_restart"
    VHOST_DELETED = "vhost_deleted"
    RESTART = "restart"
    WIPED = "wiped"


class Event(msgspec.Struct):
    """Messages that disappeared at once."""

    cause: Cause
    kind: str
    vhost: str
    name: str
    # When the messages were last seen, and when their loss was confirmed.
    since_ms: int
    found_ms: int
    messages: int
    # The message count, vhost and name of the largest queues.
    queues: list[tuple[int, str, str]]
    queue_count: int = 1
    # A queue still exists, so only its depth shows that the messages are gone.
    is_inferred: bool = False
    # The queues were unused, or the loss looks like a test's cleanup.
    is_minor: bool = msgspec.field(default=False, name="is_unused")
    # Some of the queues' messages expired or were moved, but it is unknown whose. `messages` are the others.
    is_contested: bool = False

    @property
    def code(self) -> str:
        if self.cause in {Cause.RESTART, Cause.WIPED}:
            return faults.DATA_LOST
        return faults.PURGED if self.cause is Cause.PURGED else faults.DELETED_WITH_MESSAGES


def merge_events(events: Sequence[Event], new: Sequence[Event]) -> list[Event]:
    """Add the events of single queues at the widest level that fits, and return all events, newest first."""
    merged = {(one.code, one.kind, one.vhost, one.name): one for one in events}
    groups: dict[tuple[str, str], list[Event]] = {}
    for event in new:
        groups.setdefault((event.code, event.vhost), []).append(event)
    for (code, vhost), group in groups.items():
        is_wide = len(group) > _SEPARATE_QUEUES or sum(event.is_contested for event in group) > 1
        for event in group:
            wider = merged.get((code, "vhost", vhost, vhost))
            is_joining = wider is not None and abs(event.since_ms - wider.since_ms) <= _TOGETHER_MS
            if code == faults.DATA_LOST:
                key = (code, "broker", "", "")
            elif is_joining or is_wide or event.cause is Cause.VHOST_DELETED:
                key = (code, "vhost", vhost, vhost)
            else:
                key = (code, "queue", vhost, event.name)
            known = merged.get(key)
            if known and event.is_minor and key[1] == "vhost":
                # A vhost gets one such warning a day, and a warning never replaces a critical event.
                event.since_ms = known.since_ms
            if known is None or key[1] == "queue" or abs(event.since_ms - known.since_ms) > _TOGETHER_MS:
                merged[key] = msgspec.structs.replace(event, kind=key[1], vhost=key[2], name=key[3])
                continue
            known.cause = max(known.cause, event.cause, key=list(Cause).index)
            known.is_inferred |= event.is_inferred
            known.is_contested |= event.is_contested
            known.is_minor &= event.is_minor
            known.messages += event.messages
            known.queue_count += event.queue_count
            known.queues = sorted([*known.queues, *event.queues], reverse=True)[:_LISTED_QUEUES]
    return sorted(merged.values(), key=lambda event: -event.found_ms)


_REPUBLISH = "RabbitMQ can’t restore the messages, so publish those that you need again."
_RESTORE = "If this wasn’t intended, restore the missing definitions from a backup."
# The title, what happened, and the advice.
_TEXTS = {
    Cause.PURGED: (
        "{Queue} emptied",
        "No counter shows that they were delivered, so the {queue_was} probably purged outside Warren.",
        "Check whether someone purged the queue. Any user with read permission can.",
    ),
    Cause.DELETED: ("{Queue} deleted with messages", "The {queue_was} deleted outside Warren.", _RESTORE),
    Cause.EXPIRED: (
        "{Queue} deleted with messages",
        "The {queue_was} deleted outside Warren, or expired after being unused (x-expires).",
        "Remove the expiry from queues that must outlast their consumers.",
    ),
    Cause.REDECLARED: (
        "{Queue} emptied",
        "The counters were reset, so the {queue_was} probably deleted outside Warren and declared again.",
        "Check whether an application deletes queues when it starts.",
    ),
    Cause.GONE_AFTER_RESTART: (
        "{Queue} disappeared with messages",
        "The {queue_was} gone after a restart: deleted outside Warren, or lost with a node’s data.",
        _RESTORE,
    ),
    Cause.VHOST_DELETED: ("Vhost deleted with messages", "The vhost was deleted outside Warren.", _RESTORE),
    Cause.RESTART: (
        "Messages missing after a restart",
        "The messages were gone after a node restarted.",
        "Use durable queues with persistent messages, and keep the node’s data on a persistent disk.",
    ),
    Cause.WIPED: (
        "Broker lost its data",
        "Durable queues were gone or empty after a node restarted.",
        "Check the node’s name and data directory: the old data may still be on its disk.",
    ),
}


def build_finding(broker_id: int, event: Event) -> Finding:
    title, happened, advice = _TEXTS[event.cause]
    is_single = event.queue_count == 1
    is_inferred = event.is_inferred or event.cause in {Cause.PURGED, Cause.REDECLARED}
    lost = f"About {format_quantity(event.messages, 'message')} "
    lost += "disappeared" if is_inferred else f"{'was' if event.messages == 1 else 'were'} lost"
    if len({vhost for _, vhost, _ in event.queues}) > 1:
        # The owners of each queue read this text, and may not see the other vhosts.
        lost += f" from {format_quantity(event.queue_count, 'queue')}"
    elif event.kind != "queue" and event.queues:
        names = [formats.isolate_bidi_text(name) for _, _, name in event.queues[:3]]
        lost += f" from {format_truncated_list(names, event.queue_count)}"
    if event.is_contested:
        happened += " Other messages expired or were moved at the same time, so it is uncertain which queue lost them."
    happened = happened.format(queue_was="queue was" if is_single else "queues were")
    return Finding(
        code=event.code,
        kind=event.kind,
        vhost=event.vhost,
        name=event.name,
        severity=Severity.WARNING if event.is_minor else Severity.CRITICAL,
        title=title.format(Queue="Queue" if is_single else "Queues"),
        detail=f"{lost}. {happened}" if event.messages else f"{happened} No backlog is known to be lost.",
        advice=advice if is_inferred or not event.messages else f"{advice} {_REPUBLISH}",
        links=() if event.cause is Cause.PURGED else _link_to_backup(broker_id, event),
        since_ms=event.since_ms,
        messages=event.messages or None,
        level=float(event.messages),
        unit="messages lost",
        is_inferred=is_inferred,
        is_loss=True,
        is_event=True,
        queues=() if event.kind == "queue" else tuple((vhost, name) for _, vhost, name in event.queues),
        weight=60 + math.log10(1 + event.messages),
    )


def _link_to_backup(broker_id: int, event: Event) -> tuple[tuple[str, str], ...]:
    """Link to the last backup from before the loss, because a later one lacks the deleted objects."""
    backups = DefinitionsCopy.objects.filter(broker_id=broker_id, made_ms__lte=event.since_ms)
    backup_id = backups.order_by("-made_ms").values_list("id", flat=True).first()
    page = ("Import definitions", reverse("pages:definitions", args=[broker_id]))
    if backup_id is None:
        return (page,)
    download = reverse("pages:definitions_export", args=[broker_id], query={"backup": backup_id})
    return page, ("Download the last backup", download)
