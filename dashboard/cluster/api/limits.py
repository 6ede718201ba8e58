"""The API endpoint for the usage of a broker's limits."""

from typing import Literal

from django.http import HttpRequest, HttpResponse
from ninja import Router, Schema
from pydantic import Field

from dashboard.accounts.api.auth import get_api_rights
from dashboard.accounts.guards import get_broker_or_404
from dashboard.cluster.queries.limits import list_limits
from dashboard.core.api.schemas import Moment, build_json_response, format_timestamp

router = Router(tags=["brokers"])


class LimitUsage(Schema):
    """A limit and its usage."""

    scope: Literal["broker", "node", "vhost", "user", "connection"]
    name: str | None = Field(description="Null for the broker.")
    resource: Literal["connections", "channels", "queues"]
    setting: str = Field(description="RabbitMQ's name for the limit, such as `max-connections`.")
    limit: int
    used: int | None = Field(description="Null if unknown.")
    estimated: bool = Field(description="RabbitMQ doesn't report the limit, so Warren inferred it when it was reached.")


class BrokerLimits(Schema):
    """A broker's known limits, the fullest first."""

    limits: list[LimitUsage]
    unreadable: list[Literal["vhost", "user"]] = Field(description="The scopes whose limits RabbitMQ refuses to list.")
    checked_at: Moment | None = Field(description="Null before the first check.")


@router.get("/brokers/{id:broker_id}/limits", response=BrokerLimits, operation_id="get_limits", summary="Get limits")
def get_limits(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Return the usage of each connection, channel and queue limit.

    Limits other than those of your vhosts require access to the whole broker. A connection is listed once it uses half
    of its channels.
    """
    rights = get_api_rights(request)
    found = list_limits(rights, get_broker_or_404(rights, broker_id).pk)
    limits = [
        {
            "scope": row.key.scope,
            "name": row.key.name or None,
            "resource": row.key.resource,
            "setting": row.key.setting,
            "limit": row.usage.limit,
            "used": row.usage.used,
            "estimated": row.usage.is_estimate,
        }
        for row in found.rows
    ]
    checked_at = format_timestamp(found.checked_ms) if found.checked_ms else None
    return build_json_response({"limits": limits, "unreadable": found.unreadable, "checked_at": checked_at})
