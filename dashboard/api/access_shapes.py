"""Plans of access as the API takes and shows them."""

from __future__ import annotations

from typing import Any, Literal, cast

from ninja import Schema
from pydantic import Field

from brokers.access.models import Plan, PlanState
from brokers.access.plans.edits import OPERATIONS
from brokers.access.plans.plan_runner import current_state
from brokers.access.plans.plan_storage import MOST_EFFECTS, preview_in
from dashboard.acting.access_confirmation import name_to_confirm
from dashboard.api.confirmation import Confirmable
from dashboard.api.shapes import Moment, StrictSchema, Text, moment

RecordKind = Literal["vhost", "user", "vhost_limits", "user_limits", "permissions", "topic_permissions"]
StepOutcome = Literal["done", "failed"] | None
# A plan of more changes shows the first of them.
MOST_CHANGES = 5_000


class EditGiven(StrictSchema):
    """One edit. Which fields it needs hangs on the operation; docs/access.md has a table."""

    operation: Text = Field(description=f"One of {', '.join(OPERATIONS)}.")
    user: Text | None = None
    vhost: Text | list[Text] | None = Field(None, description="A name, or several.")
    vhost_pattern: Text | None = Field(
        None, description="In place of `vhost`: every vhost whose whole name matches, as `tenant-*`."
    )
    exchange: Text | None = None
    configure: Text | None = None
    write: Text | None = None
    read: Text | None = None
    tags: list[Text] | None = None
    limits: dict[str, int | None] | None = Field(None, description="By name, as `max-connections`; null removes one.")
    description: Text | None = None
    default_queue_type: Text | None = None
    without_password: bool | None = Field(None, description="For `add_user`: the user gets no password.")


class PlanGiven(StrictSchema):
    """Edits to be planned together."""

    edits: list[EditGiven]


class Confirmation(Confirmable):
    """What `confirm` of the plan asks for."""

    confirm: Text = Field("", description="The name that the plan's `confirm` tells; needed where that is not null.")


class ChangeItem(Schema):
    """One change. `before` and `after` are null where there is nothing."""

    kind: RecordKind
    user: str | None
    vhost: str | None
    exchange: str | None = Field(description="Of topic permissions; empty: the default exchange.")
    before: dict[str, Any] | None
    after: dict[str, Any] | None
    new_password: bool
    outcome: StepOutcome = Field(description="Null: not tried yet.")
    sentence: str = Field(description="Why it failed.")


class TouchedItem(Schema):
    """Objects that one permission opens or closes."""

    permission: Literal["configure", "write", "read"]
    count: int
    names: list[str] = Field(description="The first of them, as `queue orders`.")


class EffectItem(Schema):
    """What the plan means for a user in a vhost, by the objects that exist today."""

    user: str
    vhost: str
    connects: bool | None = Field(description="True: can connect from now on. False: no longer. Null: as before.")
    gains: list[TouchedItem]
    losses: list[TouchedItem]
    undecided: int = Field(description="Objects of which only the broker could tell.")


class ConnectionsItem(Schema):
    """Open connections that the plan may break."""

    user: str
    vhost: str
    count: int
    why: str
    names: list[str]


class WarningItem(Schema):
    """What to know before."""

    code: str
    severity: Literal["notice", "warning", "critical"]
    says: str


class PlanItem(Schema):
    """A plan, and what became of it."""

    id: int
    broker_id: int
    state: PlanState = Field(
        description="`stopped`: some changes are made and others are not. Apply it again to go on, or undo it."
    )
    sentence: str
    confirm: str | None = Field(description="The name to send along where the plan deletes something or locks out.")
    undo_of: int | None
    made_by: str
    made_at: Moment
    applied_by: str | None
    applied_at: Moment | None
    ended_at: Moment | None
    total: int = Field(description="All changes.")
    done: int = Field(description="Those that are made.")
    changes: list[ChangeItem] = Field(description=f"In order; at most {MOST_CHANGES:,}.")
    effects: list[EffectItem] = Field(description=f"By user and vhost; at most {MOST_EFFECTS:,}.")
    connections: list[ConnectionsItem]
    connections_unknown: str | None = Field(description="Why connections are not known.")
    warnings: list[WarningItem]
    solved: list[str] = Field(description="Findings that go away.")
    passwords: dict[str, str] | None = Field(
        None, description="By user. Only in the answer that made them: Warren does not keep them."
    )


def plan_item(plan: Plan, passwords: dict[str, str] | None = None) -> PlanItem:
    """Return a plan as the API shows it."""
    preview = preview_in(plan)
    rows = plan.steps.order_by("number")
    return PlanItem(
        id=plan.pk,
        broker_id=plan.broker_id,
        state=current_state(plan),
        sentence=plan.sentence,
        confirm=name_to_confirm(plan) or None,
        undo_of=plan.undo_of_id,
        made_by=plan.made_by,
        made_at=moment(plan.made_ms) or "",
        applied_by=plan.applied_by or None,
        applied_at=moment(plan.applied_ms),
        ended_at=moment(plan.ended_ms),
        total=rows.count(),
        done=rows.filter(outcome="done").count(),
        changes=[
            ChangeItem(
                kind=cast("RecordKind", row.kind),
                user=row.user or None,
                vhost=row.vhost or None,
                exchange=row.exchange if row.kind == "topic_permissions" else None,
                before=row.before,
                after=row.after,
                new_password=row.password,
                outcome=cast("StepOutcome", row.outcome or None),
                sentence=row.sentence,
            )
            for row in rows[:MOST_CHANGES]
        ],
        effects=[
            EffectItem(
                user=effect.user,
                vhost=effect.vhost,
                connects=effect.enters,
                gains=[_touched(some) for some in effect.gains],
                losses=[_touched(some) for some in effect.losses],
                undecided=effect.undecided,
            )
            for effect in preview.effects
        ],
        connections=[
            ConnectionsItem(
                user=clients.user, vhost=clients.vhost, count=clients.count, why=clients.why, names=list(clients.names)
            )
            for clients in preview.connections
        ],
        connections_unknown=preview.unseen or None,
        warnings=[
            WarningItem(code=warning.code, severity=warning.severity.value, says=warning.says)
            for warning in preview.warnings
        ],
        solved=list(preview.solved),
        passwords=passwords or None,
    )


def _touched(some: Any) -> TouchedItem:
    return TouchedItem(permission=some.permission, count=some.count, names=list(some.names))
