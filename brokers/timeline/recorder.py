"""Detects and stores changes in a broker's definitions."""

from collections.abc import Iterable, Iterator
from dataclasses import replace
from typing import Any, Final

from django.db import transaction

from brokers.core import clock
from brokers.core.nul_characters import VISIBLE_NUL, replace_nul_characters
from brokers.metrics.series.metrics import Kind
from brokers.polling.definitions.fetch import BrokerDefinitions
from brokers.registry.models import Broker, BrokerObject
from brokers.registry.slots import KnownObject
from brokers.registry.temporary_queues import is_known_as_temporary
from brokers.timeline import compare
from brokers.timeline.authors import record_change_authors
from brokers.timeline.compare import DetectedChange
from brokers.timeline.models import AffectedObject, Baseline, ObservedChange
from brokers.timeline.own_changes import OwnChanges
from brokers.timeline.state import (
    State,
    deserialize_state,
    extract_vhost_states,
    serialize_state,
)
from brokers.timeline.temporary_queues import summarize_temporary_queues
from brokers.timeline.timing import MAX_LOOKUPS, estimate_consumer_change_time

# More changes of one kind in one vhost and reading become a single event, with one of these titles.
_LISTED: Final = 3
_SUMMARIES: Final = {
    "queue.declare": "{} queues declared",
    "queue.delete": "{} queues deleted",
    "exchange.declare": "{} exchanges declared",
    "exchange.delete": "{} exchanges deleted",
    "binding.add": "{} bindings added",
    "binding.delete": "{} bindings removed",
    compare.LAST_CONSUMER_LEFT: "Last consumer left {} queues",
    compare.CONSUMERS_LEFT: "Consumers left {} queues",
    compare.CONSUMERS_RETURNED: "Consumers returned to {} queues",
}
_BATCH: Final = 500


def record_changes(broker: Broker, definitions: BrokerDefinitions, began_ms: int) -> None:
    """Store the changes in a broker's definitions since the previous poll. The first call only saves a baseline."""
    if definitions.vhosts is None or definitions.closed is None:
        return
    baseline = Baseline.objects.filter(broker=broker, management_url=broker.management_url).first()
    before = deserialize_state(bytes(baseline.state)) if baseline else {}
    after = extract_vhost_states(definitions, before)
    if definitions.is_queue_list_paginated:
        _restore_queues_missed_by_pagination(broker, before, after)
    findings: list[DetectedChange] = []
    changes: dict[str, Any] = {"at_ms": began_ms}
    if baseline is None or before != after:
        changes |= {"management_url": broker.management_url, "state": serialize_state(after)}
    if baseline is not None:
        own = OwnChanges(broker, baseline.at_ms)
        own.apply_policy_changes_made_by_warren(before, after, began_ms)
        findings = [finding for finding in compare.compare_states(before, after) if not own.is_made_by_warren(finding)]
    now_ms = clock.now_ms()
    interval = min(baseline.at_ms if baseline else now_ms, now_ms), now_ms
    events = sorted(_group_similar_changes(findings), key=lambda finding: not (finding.client or finding.consumers))
    intervals = [
        estimate_consumer_change_time(broker, definitions, finding, *interval)
        if index < MAX_LOOKUPS and (finding.client or finding.consumers)
        else interval
        for index, finding in enumerate(events)
    ]
    with transaction.atomic():
        if not Baseline.objects.filter(broker=broker).update(**changes):
            Baseline.objects.create(broker=broker, **changes)
        for finding, (since_ms, at_ms) in zip(events, intervals, strict=True):
            store_change(broker, finding, since_ms, at_ms)
        summarize_temporary_queues(broker, before, after, now_ms)
    if events:
        record_change_authors(broker.pk, now_ms)


def record_requeue(broker: Broker, queue: KnownObject, action: str, title: str, detail: str, at_ms: int) -> None:
    """Add a consumer's timeout or exit to the timeline, unless it is already there or the queue is temporary."""
    if is_known_as_temporary(queue):
        return
    vhost, name = queue.vhost, queue.name
    if not AffectedObject.objects.filter(broker=broker, at_ms=at_ms, action=action, vhost=vhost, name=name).exists():
        with transaction.atomic():
            store_change(broker, DetectedChange(vhost, action, title, (("queue", name),), detail), at_ms, at_ms)


def _restore_queues_missed_by_pagination(broker: Broker, before: State, after: State) -> None:
    """Copy existing queues that the paginated listing skipped into `after`, so they aren't reported as deleted."""
    missing = {
        (vhost, name): settings
        for vhost in before.keys() & after.keys()
        for name, settings in before[vhost].objects.get("queue", {}).items()
        if name not in after[vhost].objects["queue"] and name not in (after[vhost].temporary or ())
    }
    if missing:
        existing = BrokerObject.objects.filter(broker=broker, kind=Kind.QUEUE, gone_ms=None)
        for vhost, name in missing.keys() & set(existing.values_list("vhost", "name")):
            old, new = before[vhost], after[vhost]
            new.objects["queue"][name] = missing[vhost, name]
            if old.bindings is not None and new.bindings is not None:
                new.bindings = sorted([*new.bindings, *(key for key in old.bindings if key[1:3] == ("queue", name))])
            if old.consumers and name in old.consumers and new.consumers is not None:
                new.consumers[name] = old.consumers[name]


def _group_similar_changes(findings: Iterable[DetectedChange]) -> Iterator[DetectedChange]:
    groups: dict[tuple[str, ...], list[DetectedChange]] = {}
    for finding in findings:
        client = (finding.title, finding.detail) if finding.client else ()
        groups.setdefault((finding.vhost, finding.action, *client), []).append(finding)
    for group in groups.values():
        first = group[0]
        objects = tuple(dict.fromkeys(one for finding in group for one in finding.objects + finding.related))
        names = list(dict.fromkeys(finding.objects[0][1] for finding in group))
        listed = ", ".join(names[:_LISTED]) + (f" and {len(names) - _LISTED:,} more" if len(names) > _LISTED else "")
        if first.client:
            yield replace(first, objects=objects, detail=f"{listed} · {first.detail}")
        elif len(group) > _LISTED and first.action in _SUMMARIES:
            title = _SUMMARIES[first.action].format(f"{len(group):,}")
            yield DetectedChange(first.vhost, first.action, title, objects, listed)
        else:
            yield from group


def store_change(broker: Broker, finding: DetectedChange, since_ms: int, at_ms: int) -> None:
    common = {
        "broker": broker,
        "vhost": replace_nul_characters(finding.vhost, VISIBLE_NUL),
        "action": finding.action,
        "at_ms": at_ms,
    }
    change = ObservedChange.objects.create(
        **common,
        since_ms=since_ms,
        title=replace_nul_characters(finding.title, VISIBLE_NUL),
        detail=replace_nul_characters(finding.detail, VISIBLE_NUL),
    )
    rows = (
        AffectedObject(
            **common,
            change=change,
            kind=kind,
            name=replace_nul_characters(name, VISIBLE_NUL),
            before=finding.before,
            after=finding.after,
        )
        for kind, name in dict.fromkeys(finding.objects + finding.related)
    )
    AffectedObject.objects.bulk_create(rows, batch_size=_BATCH)
