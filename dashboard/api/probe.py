"""`/brokers/{broker_id}/probe`: one message goes all the way through a broker, and each step is timed."""

from __future__ import annotations

from typing import Any, Literal

from django.http import HttpRequest
from ninja import Query, Router, Schema, Status
from pydantic import Field

from brokers.probe.models import ProbeRound
from brokers.probe.services import Probe
from dashboard.accounts.guards import broker_or_404, check_vhost
from dashboard.acting import probes as acting
from dashboard.api.auth import actor, rights
from dashboard.api.shapes import Id, Moment, Page, PageQuery, StrictSchema, Text, moment, paged, refuse_unknown
from dashboard.queries.probe.page import as_seen

router = Router(tags=["probe"])


class ProbeStep(Schema):
    """A completed step. Times are milliseconds since the probe started."""

    step: str
    began_ms: float
    took_ms: float


class Round(Schema):
    """A flow probe through one node. `failed` is the step that failed, or null if the probe succeeded."""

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


@router.post("/brokers/{broker_id}/probe", response={201: list[Round]}, summary="Run a flow probe")
def probe(request: HttpRequest, broker_id: Id, body: NewProbe) -> Status[list[Round]]:
    """Send a message through each node and time each step. Requires the operator role on the vhost.

    The probe uses a temporary queue. A failed step ends the probe and is reported in the result, not as an HTTP error.
    """
    refuse_unknown(request)
    broker = broker_or_404(rights(request), broker_id)
    check_vhost(rights(request), broker, body.vhost)
    rounds = acting.probe(actor(request), broker, Probe(**body.model_dump()))
    return Status(201, [_round(as_seen(rights(request), row)) for row in rounds])


@router.get("/brokers/{broker_id}/probe", response=Page[Round], summary="List flow probes")
def list_probes(request: HttpRequest, broker_id: Id, query: Query[PageQuery]) -> dict[str, Any]:
    """List the flow probes from the last 30 days in the vhosts that you can see, newest first."""
    refuse_unknown(request, PageQuery)
    broker = broker_or_404(rights(request), broker_id)
    sees = rights(request).vhost_test(broker.pk)
    rows = ProbeRound.objects.filter(broker=broker).order_by("-at_ms", "-pk").values_list("pk", "vhost")
    ids = [pk for pk, vhost in rows if sees(vhost)]
    page_ids = ids[query.span]
    rounds = ProbeRound.objects.in_bulk(page_ids)
    items = [_round(as_seen(rights(request), rounds[pk])) for pk in page_ids if pk in rounds]
    return paged(request, query, items, len(ids))


def _round(row: ProbeRound) -> Round:
    return Round(
        at=moment(row.at_ms) or "",
        address=row.address,
        vhost=row.vhost,
        queue_type=row.queue_type,
        protocol=row.protocol,
        tls=row.tls,
        took_ms=round(row.took_ms, 3),
        steps=[ProbeStep(step=step, began_ms=began, took_ms=took) for step, began, took in row.steps],
        failed=row.failed or None,
        not_set_up=row.not_set_up,
        sentence=row.sentence,
        remedy=row.remedy,
    )
