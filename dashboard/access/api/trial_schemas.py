"""Request and response schemas for permission trials."""

from ninja import Schema
from pydantic import Field

from brokers.access.models import Trial
from dashboard.access.queries.edits.trial import MOST_REFUSALS, TrialOutcome, summarize_trial
from dashboard.core.api.schemas import Moment, StrictSchema, Text, format_timestamp


class AllowedOperation(StrictSchema):
    """The operation to allow."""

    key: Text = Field(description="The `key` of one of the trial's refusals.")
    configure: bool = Field(default=False, description="Also allow declaring and deleting the object.")


class AccessTrialRefusal(Schema):
    """An observed operation that the plan would have refused."""

    key: str
    user: str
    vhost: str
    operation: str
    permission: str | None = Field(description="Null for a connection.")
    kind: str
    name: str = Field(description="For generated names, one example.")
    clients: list[str] = Field(description="If RabbitMQ doesn't identify the client, all of the user's clients.")
    last_seen_at: Moment
    may_need_configure: bool = Field(
        description="Whether the plan also refuses a redeclaration, which leaves no trace."
    )


class AccessTrialLimit(Schema):
    """Something that a trial can't see."""

    code: str
    text: str


class AccessTrial(Schema):
    """A running trial and its results so far."""

    id: int
    plan_id: int = Field(description="The plan to apply. It changes whenever the trial's plan is revised.")
    started_by: str
    started_at: Moment
    outdated: bool = Field(description="Whether the plan is known to need a refresh.")
    outcome: TrialOutcome = Field(description="`incomplete`: no refusals, but `limits` lists gaps in this trial.")
    observed_count: int = Field(description="The number of distinct operations that were checked.")
    refusal_count: int
    refusals: list[AccessTrialRefusal] = Field(description=f"At most {MOST_REFUSALS}.")
    limits: list[AccessTrialLimit]


def serialize_trial(trial: Trial) -> AccessTrial:
    summary = summarize_trial(trial)
    return AccessTrial(
        id=trial.pk,
        plan_id=trial.plan_id,
        started_by=trial.started_by,
        started_at=format_timestamp(trial.started_ms) or "",
        outdated=summary.is_outdated,
        outcome=summary.outcome,
        observed_count=summary.results.observed_count,
        refusal_count=len(summary.results.refusals),
        refusals=[
            AccessTrialRefusal(
                key=one.key,
                user=one.step.user,
                vhost=one.step.vhost,
                operation=one.use.operation,
                permission=one.use.permission or None,
                kind=one.use.kind,
                name=one.use.name,
                clients=list(one.clients),
                may_need_configure=one.may_need_configure,
                last_seen_at=format_timestamp(one.use.last_ms) or "",
            )
            for one, _ in summary.rows
        ],
        limits=[AccessTrialLimit(code=limit.code, text=limit.text) for limit in summary.limits],
    )
