"""API endpoints for alerts, acknowledgments and silences."""

from http import HTTPStatus
from typing import Any

from django.http import Http404, HttpRequest, HttpResponse
from ninja import Query, Router, Status

from brokers.alerts.models import OPEN, Alert
from brokers.alerts.values.current_values import refresh_alert_values
from brokers.core import clock
from brokers.findings.silences.models import Origin
from brokers.findings.silences.periods import SilenceError, list_unended_silences, select_unended_silences
from brokers.registry.selection import NameSelection
from dashboard.accounts.api.auth import get_api_actor, get_api_rights
from dashboard.alerts.actions import alerts as acting
from dashboard.alerts.api.schemas import (
    Acknowledgement,
    AlertItem,
    AlertsQuery,
    NewSilence,
    SavedSilence,
    SilenceItem,
    serialize_alert,
    serialize_silence,
)
from dashboard.alerts.queries.silence_list import can_view_silence
from dashboard.alerts.queries.visible_alerts import can_view_alert, list_visible_alert_ids
from dashboard.core.api import timestamps
from dashboard.core.api.errors import ProblemError
from dashboard.core.api.schemas import Page, PageQuery, build_page
from dashboard.core.config.base_path import API_ROOT

router = Router(tags=["alerts"])


@router.get("/alerts", operation_id="list_alerts", response=Page[AlertItem], summary="List alerts")
def list_alerts(request: HttpRequest, query: Query[AlertsQuery]) -> dict[str, Any]:
    """List the alerts that you can see, newest first.

    If an alert's condition cleared before the alert started firing, its state is `ended`.
    """
    chosen = {"severity": query.severity, "broker_id": query.broker_id, "rule_id": query.rule_id}
    filters = {name: value for name, value in chosen.items() if value is not None}
    alerts = Alert.objects.filter(state__in=[query.state] if query.state else OPEN).order_by("-began_ms", "-id")
    ids = list_visible_alert_ids(get_api_rights(request), alerts.filter(**filters))
    page_ids = ids[query.page_slice]
    rows = Alert.objects.select_related("rule", "broker", "occurrence").in_bulk(page_ids)
    moment = clock.now_ms()
    refresh_alert_values(rows.values(), moment)
    return build_page(request, query, [serialize_alert(rows[pk], moment) for pk in page_ids if pk in rows], len(ids))


@router.get("/alerts/{id:alert_id}", operation_id="get_alert", response=AlertItem, summary="Get an alert")
def get_alert(request: HttpRequest, alert_id: int) -> AlertItem:
    """Return an open or resolved alert."""
    return _serialize_alert_with_current_value(_get_alert_or_404(request, alert_id))


@router.post(
    "/alerts/{id:alert_id}/acknowledge",
    operation_id="acknowledge_alert",
    response=AlertItem,
    summary="Acknowledge an alert",
)
def acknowledge_alert(request: HttpRequest, alert_id: int, body: Acknowledgement) -> AlertItem:
    """Acknowledge an alert's problem up to the alert's severity. Requires the operator role on its vhost or broker."""
    if not acting.acknowledge_alert(get_api_actor(request), _get_alert_or_404(request, alert_id), body.comment):
        raise ProblemError(409, "This alert is already resolved.")
    return _serialize_alert_with_current_value(_get_alert_or_404(request, alert_id))


@router.get("/alerts/silences", operation_id="list_silences", response=Page[SilenceItem], summary="List silences")
def list_silences(request: HttpRequest, query: Query[PageQuery]) -> dict[str, Any]:
    """List active and scheduled silences, sorted by end time."""
    person = get_api_rights(request)
    own = (silence for silence in list_unended_silences(clock.now_ms()) if silence.origin == Origin.USER)
    silences = [silence for silence in own if can_view_silence(person, silence)]
    return build_page(request, query, [serialize_silence(one) for one in silences[query.page_slice]], len(silences))


@router.post("/alerts/silences", operation_id="add_silence", response={201: SavedSilence}, summary="Silence alerts")
def add_silence(request: HttpRequest, response: HttpResponse, body: NewSilence) -> Status[SavedSilence]:
    """Create a silence, which suppresses notifications for matching alerts.

    When the silence ends, notifications are sent for any alerts that are still firing. Requires the operator role on
    the silence's scope: a vhost, a broker or all brokers.
    """
    document = acting.SilenceDocument(
        reason=body.reason,
        ends_ms=timestamps.parse_timestamp_field("ends", body.ends),
        weekly=body.weekly,
        starts_ms=timestamps.parse_timestamp_field("starts", body.starts),
        rule_id=body.rule_id,
        broker_id=body.broker_id,
        vhost=body.vhost,
        selection=NameSelection.from_fields(body.object, body.include, body.exclude, body.work_queues_only),
    )
    try:
        silence = acting.create_silence(get_api_actor(request), document)
    except SilenceError as error:
        raise ProblemError(422, errors=error.problems) from error
    response.headers["Location"] = f"{API_ROOT}/alerts/silences/{silence.pk}"
    warnings = acting.list_silence_warnings(get_api_rights(request), document)
    return Status(HTTPStatus.CREATED, SavedSilence(**dict(serialize_silence(silence)), warnings=warnings))


@router.delete(
    "/alerts/silences/{id:silence_id}", operation_id="end_silence", response={204: None}, summary="End a silence"
)
def end_silence(request: HttpRequest, silence_id: int) -> Status[None]:
    """End a silence now. A weekly one doesn't repeat."""
    silence = select_unended_silences(clock.now_ms()).filter(pk=silence_id, origin=Origin.USER).first()
    if silence is None or not can_view_silence(get_api_rights(request), silence):
        raise Http404("Silence not found, or you don't have access to it.")
    acting.end_silence(get_api_actor(request), silence)
    return Status(HTTPStatus.NO_CONTENT, None)


def _serialize_alert_with_current_value(alert: Alert) -> AlertItem:
    moment = clock.now_ms()
    refresh_alert_values([alert], moment)
    return serialize_alert(alert, moment)


def _get_alert_or_404(request: HttpRequest, alert_id: int) -> Alert:
    alert = Alert.objects.select_related("rule", "broker", "occurrence").filter(pk=alert_id).first()
    if alert is None or not can_view_alert(get_api_rights(request), alert):
        raise Http404("Alert not found, or you don't have access to it.")
    return alert
