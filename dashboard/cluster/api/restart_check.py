"""The API endpoint that reports whether each node is safe to restart."""

from django.http import HttpRequest, HttpResponse
from ninja import Query, Router, Schema
from pydantic import Field

from brokers.cluster.restart_check import RestartVerdict
from brokers.core import clock
from brokers.rabbitmq.errors import BrokerError
from brokers.registry.credentials import DecryptionError
from dashboard.accounts.api.auth import get_api_rights
from dashboard.accounts.guards import get_broker_and_require_role
from dashboard.accounts.models import Role
from dashboard.cluster.queries.nodes.cluster import fetch_restart_checks
from dashboard.core.api.errors import ProblemError
from dashboard.core.api.schemas import Moment, build_json_response, format_timestamp

router = Router(tags=["brokers"])


class RestartQuery(Schema):
    """Parameters of a restart check."""

    allow_unreplicated: bool = Field(False, description="Accept that queues with only one replica stop.")


class StoppingQueue(Schema):
    """A queue or stream that is unavailable without a node."""

    vhost: str
    name: str
    type: str
    members: list[str] = Field(description="The nodes that host a replica.")


class NodeRestart(Schema):
    """Whether one node is safe to restart."""

    name: str
    verdict: RestartVerdict
    reason: str
    queues: list[StoppingQueue]


class RestartReport(Schema):
    """The verdicts of a broker's nodes. Each assumes that no other node stops."""

    checked_at: Moment
    nodes: list[NodeRestart]


@router.get(
    "/brokers/{id:broker_id}/restart-check",
    response=RestartReport,
    operation_id="get_restart_check",
    summary="Check which nodes are safe to restart",
)
def get_restart_check(request: HttpRequest, broker_id: int, query: Query[RestartQuery]) -> HttpResponse:
    """Report whether each node is safe to restart, and which queues would stop.

    This queries the broker, and requires access to all its vhosts.
    """
    broker = get_broker_and_require_role(get_api_rights(request), broker_id, Role.VIEWER)
    try:
        checks = fetch_restart_checks(broker, allow_unreplicated=query.allow_unreplicated)
    except BrokerError as error:
        raise ProblemError(503, f"{error.detail} {error.remedy}".strip()) from error
    except DecryptionError as error:
        raise ProblemError(503, str(error)) from error
    nodes = [
        {
            "name": check.node,
            "verdict": check.verdict,
            "reason": check.reason,
            "queues": [
                {"vhost": vhost, "name": name, "type": replicas.type, "members": sorted(replicas.members)}
                for vhost, name, replicas in check.queues
            ],
        }
        for check in checks
    ]
    return build_json_response({"checked_at": format_timestamp(clock.now_ms()), "nodes": nodes})
