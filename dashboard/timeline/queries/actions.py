"""Turns audit log entries into timeline events for the changes made through Warren."""

import datetime as dt
from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial
from typing import Final

from django.db.models import Count, Exists, OuterRef, Q
from django.urls import reverse

from brokers.core.large_tables import match_unindexed
from brokers.jobs.models import Job
from brokers.messages.ledger.spec import parse_replay_spec
from brokers.messages.sending.watch.replay_outcome import get_replay_result
from brokers.rabbitmq.operations.table import OPERATIONS
from brokers.timeline.compare import describe_difference, format_change_title
from brokers.timeline.models import AffectedObject
from brokers.timeline.state import POLICY_KINDS
from dashboard.accounts.audit import ActionOutcome, ActionSource
from dashboard.accounts.models import AuditChange, AuditEntry
from dashboard.accounts.rights import Role
from dashboard.audit_log.queries import VisibleAuditEntry, build_visible_audit_entries
from dashboard.audit_log.queries import search as audit_queries
from dashboard.audit_log.queries.targets import describe_target, has_only_id
from dashboard.timeline.queries.appearance import get_changed_object_url, get_label_and_icon
from dashboard.timeline.queries.event import Category, Event, Position
from dashboard.timeline.queries.selection import MESSAGE_ACTIONS, EventScope, EventSelection

_ACCESS_AREAS: Final = frozenset({"user", "permission", "topic_permission", "user_limit", "access"})
# Actions without an entry in the operations table. Most are only available through the gateway.
_OTHER_ACTIONS: Final = frozenset(
    {"definitions.import", "retry.build", "load.run", "queue.action", "vhost.delete", "connection.close_of_user"}
    | {"access.apply", "access.undo", "parameter.set", "parameter.clear", "global_parameter.set"}
    | {"global_parameter.clear", "vhost_limit.set", "vhost_limit.clear", "user_limit.set", "user_limit.clear"}
)
# Their results name nodes or client addresses, which a user who is limited to some vhosts may not see.
_BROKER_WIDE_RESULTS: Final = ("replica.", "connection.", "vhost.start", "federation_link.", "definitions.")
_VIA: Final = {ActionSource.API.value: ", via API"}


def _categorize_action(action: str) -> Category:
    area = action.partition(".")[0]
    if action in MESSAGE_ACTIONS:
        return Category.MESSAGES
    if area in _ACCESS_AREAS:
        return Category.ACCESS
    return Category.CONSUMERS if area == "connection" else Category.CONFIGURATION


CATEGORIES: Final = {
    name: _categorize_action(action)
    for action in (*OPERATIONS, *MESSAGE_ACTIONS, *_OTHER_ACTIONS)
    for name in (action, f"{action}.undo")
}


def read_audit_log_events(selection: EventSelection) -> Iterator[Event]:
    """Yield an event for each action that changed a broker. Read-only, refused and failed actions are skipped."""
    wanted = {action for action, category in CATEGORIES.items() if category in selection.categories}
    if not wanted:
        return
    access = {action for action in wanted if CATEGORIES[action] == Category.ACCESS}
    for_objects = partial(_build_object_filter, selection.since_ms)
    visible = selection.build_scope_filter(for_objects) & match_unindexed("action", *wanted)
    if access:
        visible &= ~Q(action__in=access) | selection.build_scope_filter(for_objects, Role.OPERATOR)
    rows = AuditEntry.objects.filter(visible, _build_search_filter(selection)).exclude(outcome=ActionOutcome.REFUSED)
    # A job that failed may have moved or deleted messages before it did.
    rows = rows.filter(~Q(outcome=ActionOutcome.FAILED) | Exists(Job.objects.filter(audit_id=OuterRef("pk"))))
    if selection.since_ms is not None:
        rows = rows.filter(at__gte=_ms_to_datetime(selection.since_ms))
    if selection.until_ms is not None:
        rows = rows.filter(at__lt=_ms_to_datetime(selection.until_ms + 1))
    # The annotations are slow to build and to run, so only the selected rows get them.
    selected = list(rows.order_by(*selection.get_ordering("at")).values_list("pk", flat=True)[: selection.limit])
    if not selected:
        return
    entries = list(audit_queries.annotate_with_job_undo_and_replay(AuditEntry.objects.filter(pk__in=selected)))
    policies = _load_changed_policy_per_entry(entries)
    failures = _describe_failed_replays(entries)
    for activity in build_visible_audit_entries(selection.rights, entries):
        event = _build_event(selection, activity, policies.get(activity.entry.pk))
        failure = failures.get(activity.entry.pk)
        yield replace(event, detail=failure, has_failed_again=True) if failure else event


def _describe_failed_replays(entries: Sequence[AuditEntry]) -> dict[int | None, str]:
    """Return text such as "10 of 10 failed again" by entry ID. An entry itself records only what was sent."""
    jobs = Job.objects.filter(pk__in=[pk for entry in entries if (pk := getattr(entry, "replay_id", None))])
    results = {
        job.audit_id: get_replay_result(job, parse_replay_spec(job.params)) for job in jobs if job.counts.get("sent")
    }
    return {entry_id: result.headline for entry_id, result in results.items() if result.has_failures}


def _build_search_filter(selection: EventSelection) -> Q:
    """Return a filter that matches audit log entries against the search text.

    Only fields that the user may read are searched. An entry's result text is excluded, because it can name nodes or
    vhosts that the user can't see.
    """
    if not selection.search:
        return Q()
    named = AffectedObject.objects.filter(selection.build_search_filter("name")).values("entry")
    whole = [broker_id for broker_id in selection.brokers if selection.rights.can_see_whole_broker(broker_id)]
    is_readable = Q(broker_id__in=whole) | ~Q(action__startswith="connection.")
    # A plan's subject is only its number.
    changed = AuditChange.objects.filter(selection.build_search_filter("subject"), entry=OuterRef("pk"))
    in_plan = Q(action__startswith="access.") & Q(Exists(changed))
    return is_readable & (selection.build_search_filter("subject", "who", "action") | Q(pk__in=named) | in_plan)


def _build_object_filter(since_ms: int | None, place: EventScope) -> Q:
    """Return a filter for the audit log entries about the queues, exchanges or policies in `place`.

    An entry matches if one of these objects is its `subject` or is among its `AffectedObject` rows.
    """
    to_exchange = Q(action="messages.publish") | Q(action="letters.publish", intent__has_key="exchange")
    condition = Q(action__in=MESSAGE_ACTIONS, subject__in=place.dead_letter_queues) & ~to_exchange
    areas = {
        "queue": ("queue.", "letters.", "messages.", "replica.", "retry."),
        "exchange": ("exchange.", "super_stream."),
    }
    for kind in {kind for kind, _ in place.objects}:
        own = Q(action__in=[action for action in CATEGORIES if action.startswith(areas.get(kind, f"{kind}."))])
        condition |= Q(subject__in=place.list_object_names(kind)) & (
            own | to_exchange if kind == "exchange" else own & ~to_exchange
        )
    subjects = {name for _, name in place.objects} | place.dead_letter_queues
    if since_ms is not None:
        condition &= Q(at__gte=_ms_to_datetime(since_ms))
    named = AuditEntry.objects.filter(condition, subject__in=subjects).order_by().values("pk")
    return Q(pk__in=named.union(place.get_affected_objects(since_ms).values("entry"), all=True))


def _load_changed_policy_per_entry(entries: Sequence[AuditEntry]) -> dict[int, AffectedObject]:
    """Return the changed policy by entry ID. Entries that changed more than one object are skipped."""
    ids = [entry.pk for entry in entries if entry.action.partition(".")[0] in POLICY_KINDS]
    if not ids:
        return {}
    rows = AffectedObject.objects.filter(entry__in=ids).annotate(siblings=Count("entry__affected")).filter(siblings=1)
    return {row.entry_id: row for row in rows if row.entry_id and (row.before or row.after)}


def _build_event(selection: EventSelection, activity: VisibleAuditEntry, policy: AffectedObject | None) -> Event:
    entry = activity.entry
    broker_id, is_undo = entry.broker_id or 0, entry.action.endswith(".undo")
    result, subject = activity.result, entry.subject
    if not selection.rights.can_see_whole_broker(broker_id):
        # The result of several steps quotes the broker's errors, which can name nodes.
        if (
            entry.action.startswith(_BROKER_WIDE_RESULTS)
            or "names" in entry.intent
            or activity.state != ActionOutcome.DONE
        ):
            result = ""
        subject = "" if entry.action.startswith("connection.") else subject
    # Details can name users, nodes and other vhosts.
    is_operator = selection.rights.has_role(Role.OPERATOR, broker_id)
    target = describe_target(entry, activity.details) if is_operator and subject else subject
    title, detail = f"{activity.label}: {target}" if target else activity.label, result
    if policy is not None and activity.state == ActionOutcome.DONE:
        title = format_change_title(policy.kind, policy.name, policy.before, policy.after)
        title, detail = f"{title} by undo" if is_undo else title, describe_difference(policy.before, policy.after)
    elif result and activity.is_action_named_in_result and "body" not in entry.intent:
        title, _, detail = result.partition(". ")
        title = title.removesuffix(".")
    label, icon = get_label_and_icon(entry.action)
    return Event(
        position=Position((entry.at - _ms_to_datetime(0)) // dt.timedelta(milliseconds=1), "action", entry.pk),
        category=CATEGORIES[entry.action],
        action=entry.action,
        title=title,
        label=label,
        summary=target if has_only_id(entry) else subject,
        icon=icon,
        detail=" · ".join(filter(None, ("" if activity.state == ActionOutcome.DONE else activity.state_label, detail))),
        who=entry.who + _VIA.get(entry.via, ""),
        broker_id=broker_id,
        broker=selection.brokers[broker_id],
        vhost=entry.vhost,
        url=_get_entry_url(entry),
        undo_url=activity.undo_url,
        is_undone=activity.is_undone,
        plan_id=_get_plan_id(entry),
    )


def _get_plan_id(entry: AuditEntry) -> int | None:
    number = entry.subject.removeprefix("plan ")
    return int(number) if entry.action.startswith("access.") and number.isdecimal() else None


def _get_entry_url(entry: AuditEntry) -> str:
    if replay_id := getattr(entry, "replay_id", None):
        return reverse("pages:replay", args=[replay_id])
    if plan_id := _get_plan_id(entry):
        return reverse("pages:access_plan", args=[entry.broker_id, plan_id])
    if "names" in entry.intent or entry.action.endswith(".undo"):
        return ""
    return get_changed_object_url(entry.broker_id or 0, entry.vhost, entry.action, entry.subject)


def _ms_to_datetime(at_ms: int) -> dt.datetime:
    return dt.datetime.fromtimestamp(0, dt.UTC) + dt.timedelta(milliseconds=min(at_ms, 10**14))
