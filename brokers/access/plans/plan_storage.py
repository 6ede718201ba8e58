"""Creates plans and converts them to and from database rows."""

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping
from functools import partial
from itertools import batched

import msgspec
from django.db import transaction

from brokers.access.history import get_record_key
from brokers.access.models import Plan, PlanStep
from brokers.access.plans.connections import fetch_affected_connections, group_connections
from brokers.access.plans.drafts import (
    PlanDraft,
    PlanPreview,
    build_plan_draft,
    compute_plan_fingerprint,
    find_resolved_and_new_findings,
)
from brokers.access.plans.edits import Edit
from brokers.access.plans.effects import Objects
from brokers.access.plans.in_use import warn_about_revoking_used_permissions, warn_about_unseen_clients
from brokers.access.plans.steps import PlannedChange
from brokers.access.plans.warnings import PlanWarning, WarrenAccounts, build_plan_warnings, warn_about_new_names
from brokers.access.queue_facts import is_shared_and_non_durable, load_queue_facts
from brokers.access.records import Change, Key, Value, diff_records
from brokers.access.state import fetch_access_state
from brokers.core import clock
from brokers.core.severity import RANKS
from brokers.rabbitmq.errors import BrokerError
from brokers.registry.models import Broker, BrokerObject

_OBJECTS = ("queue", "exchange")
_VHOSTS_AT_ONCE = 500
# The maximum number of effects stored per plan. Each can name a hundred queues.
MOST_EFFECTS = 1_000


def fetch_current_plan_fingerprint(broker: Broker, edits: tuple[Edit, ...]) -> str:
    """Hash what the edits would change now. A plan with another hash is stale. Raises BrokerError or EditError."""
    state = fetch_access_state(broker)
    return compute_plan_fingerprint(state, edits, broker.username or state.acting)


def list_warnings_for_changes(broker: Broker, values: Mapping[Key, Value | None]) -> list[PlanWarning]:
    """Return the warnings of a plan that sets these records, or deletes those that are None. Raises BrokerError."""
    state = fetch_access_state(broker)
    after = {key: value for key, value in {**state.records, **values}.items() if value is not None}
    steps = [PlannedChange(change) for change in diff_records(state.records, after)]
    own = WarrenAccounts(broker.username or state.acting, state.acting)
    facts = load_queue_facts(broker, clock.now_ms())
    _, findings = find_resolved_and_new_findings(state.access, state.records, after, steps, facts)
    warnings = [
        *build_plan_warnings(steps, after, state.access, own, {}),
        *warn_about_new_names(steps),
        *warn_about_revoking_used_permissions(broker, steps, state.access.engine),
        *findings,
    ]
    return sorted(warnings, key=lambda warning: RANKS[warning.severity])


def create_access_plan(
    broker: Broker,
    edits: tuple[Edit, ...],
    by_whom: str,
    undo_of: Plan | None = None,
    notes: Iterable[PlanWarning] = (),
) -> Plan:
    """Save a plan without changing the broker. `notes` are extra warnings. Raises BrokerError or EditError."""
    state = fetch_access_state(broker)
    facts = load_queue_facts(broker, clock.now_ms())
    drawn = build_plan_draft(
        state, edits, broker.username or state.acting, partial(_load_non_durable_objects, broker), facts
    )
    preview = _add_affected_connections_to_preview(broker, drawn)
    preview = msgspec.structs.replace(
        preview,
        warnings=(
            *preview.warnings,
            *notes,
            *warn_about_revoking_used_permissions(broker, drawn.steps, state.access.engine),
            *warn_about_unseen_clients(broker, drawn.steps),
        ),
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
            made_ms=clock.now_ms(),
        )
        PlanStep.objects.bulk_create(_build_step_rows(plan, drawn.steps), batch_size=500)
    return plan


def load_plan_edits(plan: Plan) -> tuple[Edit, ...]:
    return msgspec.convert(plan.edits, tuple[Edit, ...])


def load_plan_preview(plan: Plan) -> PlanPreview:
    return msgspec.convert(plan.preview, PlanPreview)


def load_planned_change(row: PlanStep) -> PlannedChange:
    return PlannedChange(Change(get_record_key(row), row.before, row.after), row.password, row.follows)


def _load_non_durable_objects(broker: Broker, vhosts: Collection[str]) -> dict[str, Objects]:
    """Return each vhost's non-durable queues and exchanges, which are not in the definitions export."""
    by_vhost = defaultdict[str, list[tuple[str, str]]](list)
    for some in batched(sorted(vhosts), _VHOSTS_AT_ONCE, strict=False):
        rows = BrokerObject.objects.filter(broker=broker, kind__in=_OBJECTS, vhost__in=some, gone_ms=None)
        for vhost, kind, name, stored in rows.values_list("vhost", "kind", "name", "detail").iterator():
            if is_shared_and_non_durable(bytes(stored)):
                by_vhost[vhost].append((kind, name))
    return dict(by_vhost)


def _build_step_rows(plan: Plan, steps: Iterable[PlannedChange]) -> list[PlanStep]:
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


def _add_affected_connections_to_preview(broker: Broker, drawn: PlanDraft) -> PlanPreview:
    preview = drawn.preview
    try:
        connections = fetch_affected_connections(broker, drawn.steps)
    except BrokerError as error:
        return msgspec.structs.replace(preview, unseen=f"{error.detail} {error.remedy}".strip())
    return msgspec.structs.replace(preview, connections=group_connections(connections))
