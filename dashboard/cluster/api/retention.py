"""API endpoints for a broker's history retention and its disk usage."""

from dataclasses import asdict

from django.http import HttpRequest
from ninja import Query, Router, Schema
from pydantic import ConfigDict, Field

from brokers.metrics.series.retention import get_broker_retention
from dashboard.accounts.api.auth import get_api_actor, get_api_rights
from dashboard.accounts.guards import get_broker_and_require_role
from dashboard.accounts.rights import Role
from dashboard.cluster.actions import retention as acting
from dashboard.cluster.queries.retention import (
    ResolutionDiskUsage,
    RetentionPlan,
    build_retention_plan,
    parse_retention_form,
)
from dashboard.core.api.errors import ProblemError
from dashboard.core.api.quantities import Days, Hours
from dashboard.core.api.schemas import Moment, Text, format_timestamp

router = Router(tags=["brokers"])


class RetentionFields(Schema):
    """How long metric history is kept at each resolution.

    A coarser resolution must be kept at least as long as a finer one. Omitted fields keep their current values.
    """

    raw_h: Hours | None = Field(None, description="Hours to keep every poll.")
    minute_d: Days | None = Field(None, description="Days to keep 1-minute values (mean, minimum and maximum).")
    ten_minutes_d: Days | None = Field(None, description="Days to keep 10-minute values.")
    hour_d: Days | None = Field(None, description="Days to keep 1-hour values.")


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


@router.get(
    "/brokers/{id:broker_id}/retention",
    operation_id="get_retention",
    response=RetentionAnswer,
    summary="Get history retention",
)
def get_retention(request: HttpRequest, broker_id: int, query: Query[RetentionFields]) -> RetentionAnswer:
    """Return how long a broker's metric history is kept, and how much disk space it uses.

    Requires the administrator role on the broker. To preview different retention settings without saving them, pass
    them as query parameters.
    """
    return _serialize_retention_plan(_build_retention_plan(request, broker_id, query.model_dump(exclude_none=True)))


@router.put(
    "/brokers/{id:broker_id}/retention",
    operation_id="set_retention",
    response=RetentionAnswer,
    summary="Set history retention",
)
def set_retention(request: HttpRequest, broker_id: int, body: RetentionChange) -> RetentionAnswer:
    """Set how long a broker's metric history is kept. Requires the administrator role on the broker.

    History that is older than the new limits is deleted within an hour. If the change would delete history, you must
    send the broker's name as `confirm`. Without that confirmation, the response is 409 and describes what would be
    deleted.
    """
    planned = _build_retention_plan(request, broker_id, body.model_dump(exclude_none=True, exclude={"confirm"}))
    try:
        acting.apply_retention_plan(get_api_actor(request), planned, body.confirm)
    except acting.UnconfirmedError as error:
        raise ProblemError(409, str(error), {"confirm": f"Send the broker's name: {planned.broker.name}"}) from error
    return _serialize_retention_plan(build_retention_plan(planned.broker, planned.retention))


def _build_retention_plan(request: HttpRequest, broker_id: int, fields: dict[str, int]) -> RetentionPlan:
    """Preview the requested retention. Raises ProblemError (422) if the settings are invalid."""
    broker = get_broker_and_require_role(get_api_rights(request), broker_id, Role.ADMINISTRATOR)
    retention, errors = parse_retention_form(fields, get_broker_retention(broker.pk))
    if errors:
        raise ProblemError(422, errors=errors)
    return build_retention_plan(broker, retention)


def _serialize_retention_plan(forecast: RetentionPlan) -> RetentionAnswer:
    return RetentionAnswer(
        broker_id=forecast.broker.pk,
        **asdict(forecast.retention),
        used_bytes=forecast.used_bytes,
        predicted_bytes=forecast.predicted_bytes,
        levels=[_serialize_resolution_disk_usage(level) for level in forecast.levels],
    )


def _serialize_resolution_disk_usage(level: ResolutionDiskUsage) -> LevelKept:
    return LevelKept(
        field=level.field.name,
        kept=level.value,
        used_bytes=level.used_bytes,
        predicted_bytes=level.predicted_bytes,
        oldest=format_timestamp(level.oldest_ms),
        deleted_bytes=level.deleted_bytes,
        deleted_until=format_timestamp(level.deleted_to_ms),
    )
