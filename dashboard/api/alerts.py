"""`/alerts`: what fires, who looks after it, and silences."""

from __future__ import annotations

from http import HTTPStatus
from typing import Any

from django.http import Http404, HttpRequest, HttpResponse
from ninja import Query, Router, Status

from brokers.alerts.models import OPEN, Alert, Silence
from brokers.alerts.silences import SilenceError
from brokers.leases import now_ms
from brokers.registry.models import Broker
from dashboard.acting import alerts as acting
from dashboard.api import moments
from dashboard.api.alert_shapes import (
    Acknowledgement,
    AlertItem,
    AlertsQuery,
    NewSilence,
    SilenceItem,
    alert_item,
    silence_item,
)
from dashboard.api.auth import actor, rights
from dashboard.api.problems import ProblemError
from dashboard.api.shapes import Page, PageQuery, paged, refuse_unknown
from dashboard.queries.alerts.current_values import update_values
from dashboard.queries.alerts.lists import sees_silence
from dashboard.queries.alerts.visible_alerts import ids_seen, sees

router = Router(tags=["alerts"])


@router.get("/alerts", response=Page[AlertItem], summary="List alerts")
def list_alerts(request: HttpRequest, query: Query[AlertsQuery]) -> dict[str, Any]:
    """List the alerts that you can see, newest first. An alert that resolved before firing is listed as `ended`."""
    refuse_unknown(request, AlertsQuery)
    chosen = {"severity": query.severity, "broker_id": query.broker_id, "rule_id": query.rule_id}
    filters = {name: value for name, value in chosen.items() if value is not None}
    alerts = Alert.objects.filter(state__in=[query.state] if query.state else OPEN).order_by("-began_ms", "-id")
    ids = ids_seen(rights(request), alerts.filter(**filters))
    page_ids = ids[query.span]
    rows = Alert.objects.select_related("rule", "broker").in_bulk(page_ids)
    moment = now_ms()
    update_values(rows.values(), moment)
    return paged(request, query, [alert_item(rows[pk], moment) for pk in page_ids if pk in rows], len(ids))


@router.get("/alerts/{id:alert_id}", response=AlertItem, summary="Get an alert")
def get_alert(request: HttpRequest, alert_id: int) -> AlertItem:
    """Return an open or resolved alert."""
    refuse_unknown(request)
    return _item(_alert_or_404(request, alert_id))


@router.post("/alerts/{id:alert_id}/acknowledge", response=AlertItem, summary="Acknowledge an alert")
def acknowledge_alert(request: HttpRequest, alert_id: int, body: Acknowledgement) -> AlertItem:
    """Acknowledge an alert to stop repeat notifications. Requires the operator role on its vhost or broker."""
    refuse_unknown(request)
    if not acting.acknowledge(actor(request), [_alert_or_404(request, alert_id)], body.comment):
        raise ProblemError(409, "This alert is already resolved.")
    return _item(_alert_or_404(request, alert_id))


@router.get("/alerts/silences", response=Page[SilenceItem], summary="List silences")
def list_silences(request: HttpRequest, query: Query[PageQuery]) -> dict[str, Any]:
    """List active and scheduled silences, sorted by end time."""
    refuse_unknown(request, PageQuery)
    person = rights(request)
    silences = [
        silence
        for silence in Silence.objects.filter(ends_ms__gt=now_ms()).order_by("ends_ms", "id")
        if sees_silence(person, silence)
    ]
    names = dict(Broker.objects.values_list("name", "pk"))
    return paged(request, query, [silence_item(silence, names) for silence in silences[query.span]], len(silences))


@router.post("/alerts/silences", response={201: SilenceItem}, summary="Silence alerts")
def add_silence(request: HttpRequest, response: HttpResponse, body: NewSilence) -> Status[SilenceItem]:
    """Suppress notifications for matching alerts. Alerts that are still firing notify when the silence ends.

    Requires the operator role on the vhost, the broker or all brokers.
    """
    refuse_unknown(request)
    document = acting.SilenceDocument(
        reason=body.reason,
        ends_ms=moments.of_field("ends", body.ends) or 0,
        starts_ms=moments.of_field("starts", body.starts),
        rule_id=body.rule_id,
        broker_id=body.broker_id,
        vhost=body.vhost,
        object=body.object,
    )
    try:
        silence = acting.silence(actor(request), document)
    except SilenceError as error:
        raise ProblemError(422, errors=error.problems) from error
    response.headers["Location"] = f"/api/v1/alerts/silences/{silence.pk}"
    return Status(HTTPStatus.CREATED, silence_item(silence, dict(Broker.objects.values_list("name", "pk"))))


@router.delete("/alerts/silences/{id:silence_id}", response={204: None}, summary="End a silence")
def end_silence(request: HttpRequest, silence_id: int) -> Status[None]:
    """End a silence now."""
    refuse_unknown(request)
    silence = Silence.objects.filter(pk=silence_id, ends_ms__gt=now_ms()).first()
    if silence is None or not sees_silence(rights(request), silence):
        raise Http404("Silence not found, or you don't have access to it.")
    acting.end_silence(actor(request), silence)
    return Status(HTTPStatus.NO_CONTENT, None)


def _item(alert: Alert) -> AlertItem:
    moment = now_ms()
    update_values([alert], moment)
    return alert_item(alert, moment)


def _alert_or_404(request: HttpRequest, alert_id: int) -> Alert:
    alert = Alert.objects.select_related("rule", "broker").filter(pk=alert_id).first()
    if alert is None or not sees(rights(request), alert):
        raise Http404("Alert not found, or you don't have access to it.")
    return alert
