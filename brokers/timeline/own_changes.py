"""Identifies the changes that Warren made itself, so that they aren't reported as external changes."""

import datetime as dt
from collections.abc import Iterator, Sequence
from typing import Final

from django.db.models import Q

from brokers.access.models import PlanStep
from brokers.access.records import RecordKind
from brokers.core import clock
from brokers.core.clock import HOUR_MS
from brokers.core.large_tables import match_unindexed
from brokers.rabbitmq.operations.calls import Change
from brokers.rabbitmq.operations.operation import Step, Values
from brokers.rabbitmq.operations.table import OPERATIONS
from brokers.registry.models import Broker
from brokers.registry.slots import ObjectName, is_storable_name
from brokers.timeline.compare import DetectedChange
from brokers.timeline.models import AffectedObject
from brokers.timeline.state import POLICY_KINDS, State, extract_policy_settings

# An action that was interrupted never finishes. After this long, it no longer explains a change.
_INTERRUPTED_MS: Final = HOUR_MS


def record_affected_objects(
    broker: Broker, entry_id: int, position: int, change: Change | None, undo: Sequence[Step]
) -> None:
    """Record which objects an operation will affect. Call this before sending the operation to the broker.

    An operation can also create or delete objects as a side effect. These objects are found from `undo`, the steps that
    would reverse the operation.
    """
    steps = [(OPERATIONS[step.operation].undo, step.values) for step in undo]
    steps += [(change.operation.name, change.values)] if change else []
    now_ms = clock.now_ms()
    rows = {
        (action, vhost, kind, name): AffectedObject(
            entry_id=entry_id,
            position=position,
            broker=broker,
            vhost=vhost,
            kind=kind,
            name=name,
            action=action,
            at_ms=now_ms,
        )
        for action, values in steps
        for vhost, kind, name in _list_affected_objects(action, values)
        if is_storable_name(ObjectName(vhost, name)) and "\x00" not in vhost + name
    }
    if change is not None and change.operation.kind in POLICY_KINDS:
        rows = {key: row for key, row in rows.items() if row.action == change.operation.name}
        for row in rows.values():
            row.before = extract_policy_settings(change.record) if change.record else None
            row.after = None if change.operation.is_delete else extract_policy_settings(change.body)
    AffectedObject.objects.bulk_create(rows.values(), batch_size=500)


def record_affected_object(broker: Broker, entry_id: int, action: str, values: Values) -> None:
    """Record the object of a change that has no undo, such as the gateway's. Call this before sending the request."""
    for vhost, kind, name in _list_affected_objects(action, values):
        if is_storable_name(ObjectName(vhost, name)) and "\x00" not in vhost + name:
            AffectedObject.objects.create(
                entry_id=entry_id, broker=broker, vhost=vhost, kind=kind, name=name, action=action, at_ms=clock.now_ms()
            )


def delete_affected_object_records(entry_id: int, position: int) -> None:
    """Delete the records of affected objects for an operation that the broker rejected."""
    AffectedObject.objects.filter(entry_id=entry_id, position=position).delete()


class OwnChanges:
    """The changes that Warren itself made to a broker since the previous poll."""

    def __init__(self, broker: Broker, since_ms: int) -> None:
        since = dt.datetime.fromtimestamp(since_ms / 1000, dt.UTC)
        rows = AffectedObject.objects.filter(broker=broker, at_ms__gte=since_ms - _INTERRUPTED_MS, entry__isnull=False)
        rows = rows.filter(Q(entry__finished_at__gte=since) | Q(entry__finished_at=None))
        self._rows = list(rows.select_related("entry").defer("entry__intent").order_by("id"))
        self._done = {(row.action, row.vhost, row.kind, row.name) for row in self._rows}
        plan_steps = PlanStep.objects.filter(
            match_unindexed("plan__broker", broker.pk), kind=RecordKind.VHOST, at_ms__gte=since_ms
        )
        for vhost, after in plan_steps.values_list("vhost", "after"):
            self._done.add(("vhost.delete" if after is None else "vhost.set", vhost, "vhost", vhost))

    def apply_policy_changes_made_by_warren(self, before: State, after: State, began_ms: int) -> None:
        """Apply Warren's own policy changes to `before`, so that comparing it shows only the external changes."""
        for row in self._rows:
            if row.kind not in POLICY_KINDS or row.vhost not in before or row.vhost not in after:
                continue
            old, new = before[row.vhost].objects.get(row.kind), after[row.vhost].objects.get(row.kind)
            if old is None or new is None:
                continue
            finished_at = row.entry.finished_at if row.entry else None
            is_settled = finished_at is not None and finished_at.timestamp() * 1000 < began_ms
            # While a step is running, the reading may show the policy before or after the step.
            settings = row.after if is_settled and (row.before or row.after) else new.get(row.name)
            old = before[row.vhost].objects[row.kind] = dict(old)
            old.pop(row.name, None)
            if settings is not None:
                old[row.name] = settings

    def has_emptied(self, vhost: str, queue: str) -> bool:
        """Return whether Warren purged or deleted a queue, or deleted its vhost."""
        actions = {(action, vhost, "queue", queue) for action in ("queue.purge", "queue.delete")}
        return not self._done.isdisjoint({*actions, ("vhost.delete", vhost, "vhost", vhost)})

    def is_made_by_warren(self, finding: DetectedChange) -> bool:
        """Return whether Warren itself made this change to a queue, exchange, binding or vhost."""
        return all(
            kind not in POLICY_KINDS and (finding.action, finding.vhost, kind, name) in self._done
            for kind, name in finding.objects
        )


def _list_affected_objects(action: str, values: Values) -> Iterator[tuple[str, str, str]]:
    kind, vhost = action.partition(".")[0], values.get("vhost", "")
    if kind == "binding":
        yield vhost, "exchange", values["source"]
        # A URL has only the type's first letter.
        is_exchange = values.get("destination_type") in {"e", "exchange"}
        yield vhost, "exchange" if is_exchange else "queue", values["destination"]
    elif kind == "vhost":
        yield vhost, kind, vhost
    elif kind in {"queue", "exchange", "replica", *POLICY_KINDS}:
        yield vhost, "queue" if kind == "replica" else kind, values["name"]
