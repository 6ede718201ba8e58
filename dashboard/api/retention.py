"""`/brokers/{id}/retention`: how long each resolution of a broker's history is kept, and the disk that takes."""

from __future__ import annotations

from dataclasses import asdict

from django.http import HttpRequest
from ninja import Query, Router, Schema
from pydantic import ConfigDict, Field

from brokers.series.retention import retention_of
from dashboard.accounts.guards import broker_for
from dashboard.accounts.rights import Role
from dashboard.acting import retention as acting
from dashboard.api.auth import actor, rights
from dashboard.api.problems import ProblemError
from dashboard.api.shapes import Moment, Text, moment, refuse_unknown
from dashboard.queries.retention.page import LevelUsage, RetentionPlan, entered, plan

router = Router(tags=["brokers"])


class RetentionFields(Schema):
    """Retention for each resolution. Each must be at least as long as the previous one.

    Omitted fields are unchanged.
    """

    raw_h: int | None = Field(None, description="Hours to keep every poll.")
    minute_d: int | None = Field(None, description="Days to keep 1-minute values (mean, minimum and maximum).")
    ten_minutes_d: int | None = Field(None, description="Days to keep 10-minute values.")
    hour_d: int | None = Field(None, description="Days to keep 1-hour values.")


class RetentionChange(RetentionFields):
    """New retention settings."""

    model_config = ConfigDict(extra="forbid")

    confirm: Text = Field("", description="The broker's name. Required if the change deletes history.")


class LevelKept(Schema):
    """Retention and disk usage for one resolution."""

    field: str = Field(description="raw_h, minute_d, ten_minutes_d or hour_d.")
    kept: int = Field(description="The retention period, in the field's unit.")
    used_bytes: int = Field(description="Current disk usage.")
    predicted_bytes: int = Field(description="Estimated disk usage once the retention period is full.")
    oldest: Moment | None
    deleted_bytes: int = Field(description="The size of the stored history that would be deleted.")
    deleted_until: Moment | None


class RetentionAnswer(Schema):
    """Retention settings with current and estimated disk usage."""

    broker_id: int
    raw_h: int
    minute_d: int
    ten_minutes_d: int
    hour_d: int
    used_bytes: int
    predicted_bytes: int = Field(
        description=(
            "Estimated disk usage once all retention periods are full, based on the broker's recent size and traffic."
        )
    )
    levels: list[LevelKept]


@router.get("/brokers/{id:broker_id}/retention", response=RetentionAnswer, summary="Get history retention")
def get_retention(request: HttpRequest, broker_id: int, query: Query[RetentionFields]) -> RetentionAnswer:
    """Return a broker's history retention and disk usage. Requires the administrator role on the broker.

    Pass retention fields as query parameters to preview a change.
    """
    refuse_unknown(request, RetentionFields)
    return _answer(_plan(request, broker_id, query.model_dump(exclude_none=True)))


@router.put("/brokers/{id:broker_id}/retention", response=RetentionAnswer, summary="Set history retention")
def set_retention(request: HttpRequest, broker_id: int, body: RetentionChange) -> RetentionAnswer:
    """Set how long a broker's history is kept. Requires the administrator role on the broker.

    Older history is deleted within an hour. If there is any, `confirm` must be the broker's name. Otherwise the
    response is 409 and describes what would be deleted.
    """
    refuse_unknown(request)
    planned = _plan(request, broker_id, body.model_dump(exclude_none=True, exclude={"confirm"}))
    try:
        acting.keep(actor(request), planned, body.confirm)
    except acting.UnconfirmedError as error:
        raise ProblemError(409, str(error), {"confirm": f"Send the broker's name: {planned.broker.name}"}) from error
    return _answer(plan(planned.broker, planned.retention))


def _plan(request: HttpRequest, broker_id: int, fields: dict[str, object]) -> RetentionPlan:
    """Return what the fields would mean for a broker. Raises ProblemError (422)."""
    broker = broker_for(rights(request), broker_id, Role.ADMINISTRATOR)
    retention, errors = entered(fields, retention_of(broker.pk))
    if errors:
        raise ProblemError(422, errors=errors)
    return plan(broker, retention)


def _answer(forecast: RetentionPlan) -> RetentionAnswer:
    return RetentionAnswer(
        broker_id=forecast.broker.pk,
        **asdict(forecast.retention),
        used_bytes=forecast.used_bytes,
        predicted_bytes=forecast.predicted_bytes,
        levels=[_level(level) for level in forecast.levels],
    )


def _level(level: LevelUsage) -> LevelKept:
    return LevelKept(
        field=level.field.name,
        kept=level.value,
        used_bytes=level.used_bytes,
        predicted_bytes=level.predicted_bytes,
        oldest=moment(level.oldest_ms),
        deleted_bytes=level.deleted_bytes,
        deleted_until=moment(level.deleted_to_ms),
    )
