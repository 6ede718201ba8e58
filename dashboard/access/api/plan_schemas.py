"""Request and response schemas for access plans, which change a broker's users and permissions."""

from typing import Any, Literal, cast

from ninja import Schema
from pydantic import Field

from brokers.access.models import Plan, PlanState
from brokers.access.plans.connection_check import ConnectionCheck, load_connection_check
from brokers.access.plans.edits import OPERATIONS
from brokers.access.plans.plan_runner import get_plan_state
from brokers.access.plans.plan_storage import MOST_EFFECTS, load_plan_preview, load_planned_change
from dashboard.access.actions.confirmation import get_name_required_to_confirm
from dashboard.access.queries.edits.refusal_watch import check_refusal_watch
from dashboard.common.confirmations.api import Confirmable
from dashboard.common.permission_changes import describe_change
from dashboard.core.api.quantities import Count
from dashboard.core.api.schemas import Moment, StrictSchema, Text, format_timestamp

RecordKind = Literal["vhost", "user", "vhost_limits", "user_limits", "permissions", "topic_permissions"]
StepOutcome = Literal["done", "failed"] | None
# The maximum number of a plan's changes in a response.
MOST_CHANGES = 5_000


class EditGiven(StrictSchema):
    """An edit to a broker's users, vhosts or permissions.

    See docs/reference/manage/access.md for each operation's fields.
    """

    operation: Text = Field(description=f"One of {', '.join(OPERATIONS)}.")
    user: Text | None = None
    vhost: Text | list[Text] | None = Field(None, description="One or more vhost names.")
    vhost_pattern: Text | None = Field(
        None, description="Alternative to `vhost`: a pattern that must match the whole name, such as `tenant-*`."
    )
    exchange: Text | None = None
    configure: Text | None = None
    write: Text | None = None
    read: Text | None = None
    tags: list[Text] | None = None
    limits: dict[str, Count | None] | None = Field(
        None, description="Limits by name, such as `max-connections`. Null removes a limit."
    )
    description: Text | None = None
    default_queue_type: Text | None = None
    without_password: bool | None = Field(None, description="Create the user without a password.")
    new_user: Text | None = Field(None, description="For `copy_user`: the name of the copy.")


class PlanGiven(StrictSchema):
    """The edits from which to create an access plan."""

    edits: list[EditGiven]


class Confirmation(Confirmable):
    """Confirmation for applying a plan."""

    confirm: Text = Field(
        "", description="The value of the plan's `confirm` field. Required unless that field is null."
    )
    close_connections: bool = Field(
        default=False,
        description="Also close the other affected connections, such as publishers. This deletes their exclusive and "
        "auto-delete queues, which a dry run lists.",
    )


class ChangeItem(Schema):
    """A change in an access plan. `before` is null for a new object, and `after` is null for a deleted one."""

    kind: RecordKind
    user: str | None
    vhost: str | None
    exchange: str | None = Field(description="For topic permissions. Empty for the default exchange.")
    before: dict[str, Any] | None
    after: dict[str, Any] | None
    new_password: bool
    description: str = Field(description="The change as one line of text.")
    outcome: StepOutcome = Field(description="Null if the change has not been attempted.")
    sentence: str = Field(description="The error message, if the change failed.")


class TouchedItem(Schema):
    """The queues and exchanges on which a user gains or loses a permission."""

    permission: Literal["configure", "write", "read"]
    count: int
    names: list[str] = Field(description="The first few objects, such as `queue orders`.")


class EffectItem(Schema):
    """The access that one user would gain or lose in a vhost if the plan were applied now."""

    user: str
    vhost: str
    connects: bool | None = Field(
        description="True: the user gains access to the vhost. False: the user loses access. Null: unchanged."
    )
    gains: list[TouchedItem]
    losses: list[TouchedItem]
    undecided: int = Field(description="Objects for which only the broker can decide.")


class ConnectionsItem(Schema):
    """A user's open connections to a vhost that the planned permission changes may break."""

    user: str
    vhost: str
    count: int
    why: str
    names: list[str]


class OpenConnectionItem(Schema):
    """A connection that keeps the access which a plan removed."""

    name: str
    user: str
    vhost: str


class ConnectionCheckItem(Schema):
    """The affected connections right after a plan ran."""

    at: Moment
    closed: int = Field(description="The number of connections that Warren closed.")
    still_open: list[OpenConnectionItem] | None = Field(description="Null if Warren couldn't list the connections.")
    error: str | None = Field(description="Why connections couldn't be listed or closed.")


class WarningItem(Schema):
    """A warning to review before applying the plan."""

    code: str
    severity: Literal["notice", "warning", "critical"]
    says: str


class PlanItem(Schema):
    """A set of planned changes to a broker's users and permissions, with the result of applying it."""

    id: int
    broker_id: int
    state: PlanState = Field(
        description="`stopped`: the plan was partly applied. Apply it again to continue, or undo it."
    )
    sentence: str
    confirm: str | None = Field(
        description="The name to send as `confirm` if the plan deletes something or locks a user out."
    )
    undo_of: int | None
    made_by: str
    made_at: Moment
    applied_by: str | None
    applied_at: Moment | None
    ended_at: Moment | None
    total: int = Field(description="The total number of changes.")
    done: int = Field(description="The number of applied changes.")
    changes: list[ChangeItem] = Field(description=f"In order; at most {MOST_CHANGES:,}.")
    effects: list[EffectItem] = Field(description=f"By user and vhost; at most {MOST_EFFECTS:,}.")
    connections: list[ConnectionsItem]
    connections_unknown: str | None = Field(description="Why the connections are unknown.")
    connection_check: ConnectionCheckItem | None = Field(description="Null until the plan has revoked something.")
    warnings: list[WarningItem]
    notification_warnings: list[str] = Field(
        description="Why you might not learn of a refusal after applying the plan."
    )
    solved: list[str] = Field(description="Findings that the plan resolves.")
    passwords: dict[str, str] | None = Field(
        None, description="New passwords by user. Returned only once; Warren does not store them."
    )


def serialize_plan(plan: Plan, passwords: dict[str, str] | None = None, *, member: str = "") -> PlanItem:
    """Serialize a plan for `member`, by default the member who created it."""
    preview = load_plan_preview(plan)
    rows = plan.steps.order_by("number")
    return PlanItem(
        id=plan.pk,
        broker_id=plan.broker_id,
        state=get_plan_state(plan),
        sentence=plan.detail,
        confirm=get_name_required_to_confirm(plan) or None,
        undo_of=plan.undo_of_id,
        made_by=plan.made_by,
        made_at=format_timestamp(plan.made_ms) or "",
        applied_by=plan.applied_by or None,
        applied_at=format_timestamp(plan.applied_ms),
        ended_at=format_timestamp(plan.ended_ms),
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
                description=str(describe_change(load_planned_change(row).change, password=row.password)),
                outcome=cast("StepOutcome", row.outcome or None),
                sentence=row.detail,
            )
            for row in rows[:MOST_CHANGES]
        ],
        effects=[
            EffectItem(
                user=effect.user,
                vhost=effect.vhost,
                connects=effect.enters,
                gains=[TouchedItem.from_orm(some) for some in effect.gains],
                losses=[TouchedItem.from_orm(some) for some in effect.losses],
                undecided=effect.undecided,
            )
            for effect in preview.effects
        ],
        connections=[ConnectionsItem.from_orm(clients) for clients in preview.connections],
        connections_unknown=preview.unseen or None,
        connection_check=_serialize_connection_check(check) if (check := load_connection_check(plan)) else None,
        warnings=[
            WarningItem(
                code=warning.code,
                severity=cast("Literal['notice', 'warning', 'critical']", warning.severity.value),
                says=warning.says,
            )
            for warning in preview.warnings
        ],
        notification_warnings=list(check_refusal_watch(plan, member or plan.made_by).warnings),
        solved=list(preview.solved),
        passwords=passwords or None,
    )


def _serialize_connection_check(check: ConnectionCheck) -> ConnectionCheckItem:
    still_open = [OpenConnectionItem(name=one.name, user=one.user, vhost=one.vhost) for one in check.still_open or ()]
    return ConnectionCheckItem(
        at=format_timestamp(check.at_ms) or "",
        closed=check.closed,
        still_open=None if check.still_open is None else still_open,
        error=check.error or None,
    )
