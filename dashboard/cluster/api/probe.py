"""API endpoints that run and list flow probes."""

from typing import Any, Literal

from django.http import HttpRequest
from ninja import Query, Router, Schema, Status
from pydantic import Field

from brokers.cluster.probe.models import ProbeRound
from brokers.cluster.probe.services import ProbeSettings
from dashboard.accounts.api.auth import get_api_actor, get_api_rights
from dashboard.accounts.guards import get_broker_or_404, require_vhost_access
from dashboard.cluster.actions import probes as acting
from dashboard.cluster.queries.probe.page import redact_probe_run
from dashboard.core.api.schemas import Id, Moment, Page, PageQuery, StrictSchema, Text, build_page, format_timestamp

router = Router(tags=["probe"])


class ProbeStep(Schema):
    """A completed step of a flow probe.

    `began_ms` is measured from the start of the probe, and `took_ms` is the step's duration.
    """

    step: str
    began_ms: float
    took_ms: float


class Round(Schema):
    """The result of a flow probe on one node. `failed` names the step that failed, if any."""

    at: Moment
    address: str
    vhost: str
    queue_type: str
    protocol: str
    tls: bool
    took_ms: float
    steps: list[ProbeStep]
    failed: str | None
    not_set_up: bool = Field(
        description="The step failed because of Warren's settings or permissions, not because of an outage."
    )
    sentence: str
    remedy: str


class NewProbe(StrictSchema):
    """Flow probe settings."""

    vhost: Text = Field("/", max_length=255)
    queue_type: Literal["quorum", "classic"] = "quorum"
    protocol: Literal["0-9-1", "1.0"] = Field("0-9-1", description="AMQP 1.0 requires RabbitMQ 4.0 or later.")
    tls: bool = Field(
        False, description="Probe the TLS listeners instead of the listeners that Warren uses for messages."
    )


@router.post(
    "/brokers/{broker_id}/probe", operation_id="probe", response={201: list[Round]}, summary="Run a flow probe"
)
def run_probe(request: HttpRequest, broker_id: Id, body: NewProbe) -> Status[list[Round]]:
    """Run a flow probe, which sends a test message through each node and times each step.

    Requires the operator role on the vhost. The message goes through a temporary queue. If a step fails, the probe
    stops, and the failure is reported in the response body rather than as an HTTP error.
    """
    broker = get_broker_or_404(get_api_rights(request), broker_id)
    require_vhost_access(get_api_rights(request), broker, body.vhost)
    rounds = acting.run_flow_probe(get_api_actor(request), broker, ProbeSettings(**body.model_dump()))
    return Status(201, [_serialize_probe_round(redact_probe_run(get_api_rights(request), row)) for row in rounds])


@router.get("/brokers/{broker_id}/probe", operation_id="list_probes", response=Page[Round], summary="List flow probes")
def list_probes(request: HttpRequest, broker_id: Id, query: Query[PageQuery]) -> dict[str, Any]:
    """List the flow probes from the last 30 days in the vhosts that you can see, newest first."""
    broker = get_broker_or_404(get_api_rights(request), broker_id)
    sees = get_api_rights(request).build_vhost_predicate_for_role(broker.pk)
    rows = ProbeRound.objects.filter(broker=broker).order_by("-at_ms", "-pk").values_list("pk", "vhost")
    ids = [pk for pk, vhost in rows if sees(vhost)]
    page_ids = ids[query.page_slice]
    rounds = ProbeRound.objects.in_bulk(page_ids)
    items = [
        _serialize_probe_round(redact_probe_run(get_api_rights(request), rounds[pk])) for pk in page_ids if pk in rounds
    ]
    return build_page(request, query, items, len(ids))


def _serialize_probe_round(row: ProbeRound) -> Round:
    return Round(
        at=format_timestamp(row.at_ms) or "",
        address=row.address,
        vhost=row.vhost,
        queue_type=row.queue_type,
        protocol=row.protocol,
        tls=row.tls,
        took_ms=round(row.took_ms, 3),
        steps=[ProbeStep(step=step, began_ms=began, took_ms=took) for step, began, took in row.steps],
        failed=row.failed or None,
        not_set_up=row.not_set_up,
        sentence=row.detail,
        remedy=row.remedy,
    )
