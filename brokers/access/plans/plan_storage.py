"""Making plans, and the rows that they are stored in."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable
from functools import partial

import msgspec
from django.db import transaction

from brokers import leases
from brokers.access.history import key_of
from brokers.access.models import Plan, PlanStep
from brokers.access.plans.connections import at_risk, needs_connections, open_connections
from brokers.access.plans.drafts import Draft, Preview, draft_of, fingerprint
from brokers.access.plans.edits import Edit
from brokers.access.plans.effects import Objects
from brokers.access.plans.steps import PlannedChange
from brokers.access.plans.warnings import PlanWarning
from brokers.access.records import Change
from brokers.access.state import state_of
from brokers.rabbitmq.errors import BrokerError
from brokers.registry.connections import acting_client
from brokers.registry.models import Broker, BrokerObject

_OBJECTS = ("queue", "exchange")
_VHOSTS_AT_ONCE = 500
# What is stored of a plan's effects: each may name a hundred queues.
MOST_EFFECTS = 1_000


class _Detail(msgspec.Struct, frozen=True):
    """Of an object's detail in the registry, what tells whether definitions have it."""

    durable: bool | None = None
    exclusive: bool | None = None


def fingerprint_now(broker: Broker, edits: tuple[Edit, ...]) -> str:
    """Return the fingerprint of the plan that edits would make now. Raises BrokerError and EditError."""
    state = state_of(broker)
    return fingerprint(state, edits, broker.username or state.acting)


def make(
    broker: Broker,
    edits: tuple[Edit, ...],
    by_whom: str,
    undo_of: Plan | None = None,
    notes: Iterable[PlanWarning] = (),
) -> Plan:
    """Plan edits, and store the plan. Nothing is changed on the broker. Raises BrokerError and EditError.

    `notes` are further warnings.
    """
    state = state_of(broker)
    drawn = draft_of(state, edits, broker.username or state.acting, partial(_temporary, broker))
    preview = _with_connections(broker, drawn)
    preview = msgspec.structs.replace(
        preview,
        warnings=(*preview.warnings, *notes),
        effects=preview.effects[:MOST_EFFECTS],
        effects_total=len(preview.effects),
    )
    with transaction.atomic():
        plan = Plan.objects.create(
            broker=broker,
            edits=msgspec.to_builtins(edits),
            preview=msgspec.to_builtins(preview),
            fingerprint=drawn.fingerprint,
            undo_of=undo_of,
            made_by=by_whom[:150],
            made_ms=leases.now_ms(),
        )
        PlanStep.objects.bulk_create(_rows(plan, drawn.steps), batch_size=500)
    return plan


def edits_in(plan: Plan) -> tuple[Edit, ...]:
    """Return a stored plan's edits."""
    return msgspec.convert(plan.edits, tuple[Edit, ...])


def preview_in(plan: Plan) -> Preview:
    """Return what a stored plan means."""
    return msgspec.convert(plan.preview, Preview)


def step_in(row: PlanStep) -> PlannedChange:
    """Return a stored step."""
    return PlannedChange(Change(key_of(row), row.before, row.after), row.password, row.follows)


def _temporary(broker: Broker, vhosts: Collection[str]) -> dict[str, Objects]:
    """Return the queues and exchanges of vhosts that are not durable, which definitions leave out."""
    names, by_vhost = sorted(vhosts), defaultdict[str, list[tuple[str, str]]](list)
    for first in range(0, len(names), _VHOSTS_AT_ONCE):
        some = names[first : first + _VHOSTS_AT_ONCE]
        rows = BrokerObject.objects.filter(broker=broker, kind__in=_OBJECTS, vhost__in=some, gone_ms=None)
        for vhost, kind, name, stored in rows.values_list("vhost", "kind", "name", "detail").iterator():
            detail = msgspec.json.decode(bytes(stored), type=_Detail)
            if detail.durable is False and not detail.exclusive:
                by_vhost[vhost].append((kind, name))
    return dict(by_vhost)


def _rows(plan: Plan, steps: Iterable[PlannedChange]) -> list[PlanStep]:
    return [
        PlanStep(
            plan=plan,
            number=number,
            **step.key._asdict(),
            before=step.change.before,
            after=step.change.after,
            password=step.password,
            follows=step.follows,
        )
        for number, step in enumerate(steps, 1)
    ]


def _with_connections(broker: Broker, drawn: Draft) -> Preview:
    preview = drawn.preview
    if not needs_connections(drawn.steps, preview.effects):
        return preview
    try:
        connections = open_connections(acting_client(broker))
    except BrokerError as error:
        return msgspec.structs.replace(preview, unseen=f"{error.sentence} {error.remedy}".strip())
    return msgspec.structs.replace(preview, connections=at_risk(connections, drawn.steps, preview.effects))
