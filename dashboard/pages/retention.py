"""`/settings/brokers/<id>/retention`: how long a broker's history is kept, what it takes and what goes."""

from __future__ import annotations

from typing import Any

from django.contrib import messages
from django.http import HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.utils import timezone
from django.views.decorators.cache import never_cache
from django.views.decorators.http import require_http_methods, require_POST

from brokers.registry.models import Broker
from brokers.series.retention import retention_of
from dashboard import formats
from dashboard.accounts.audit import by_request
from dashboard.accounts.guards import broker_for
from dashboard.accounts.rights import Role, rights_for
from dashboard.acting import retention as acting
from dashboard.forms.retention import RetentionForm
from dashboard.queries.retention.page import LevelUsage, plan


@never_cache
@require_http_methods(["GET", "POST"])
def retention(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Show how long history is kept; keep it for as long as was entered."""
    broker = broker_for(rights_for(request), broker_id, Role.ADMINISTRATOR)
    form = RetentionForm(retention_of(broker.pk), request.POST if request.method == "POST" else None)
    context = _context(broker, form)
    if form.is_valid():
        try:
            acting.keep(by_request(request), context["plan"], request.POST.get("confirm", ""))
        except acting.UnconfirmedError:
            context["unconfirmed"] = True
        else:
            messages.success(request, f"Saved the retention settings for {broker.name}.")
            return redirect("pages:broker_retention", broker.pk)
    return render(request, "pages/retention.html", context, status=422 if form.is_bound else 200)


@never_cache
@require_POST
def preview(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Show what the fields mean, as they are typed, and change nothing."""
    broker = broker_for(rights_for(request), broker_id, Role.ADMINISTRATOR)
    form = RetentionForm(retention_of(broker.pk), request.POST)
    return render(request, "pages/retention_plan.html", _context(broker, form))


def _context(broker: Broker, form: RetentionForm) -> dict[str, Any]:
    context: dict[str, Any] = {"broker": broker, "form": form}
    if not form.errors:
        planned = plan(broker, form.retention)
        context |= {
            "plan": planned,
            "levels": [_row(level) for level in planned.levels],
            "used": formats.size(planned.used_bytes),
            "predicted": formats.size(planned.predicted_bytes),
            "changed": planned.retention != planned.stored,
            "deleted": formats.size(sum(level.deleted_bytes for level in planned.deleted)),
        }
    return context


def _row(level: LevelUsage) -> dict[str, Any]:
    zone = timezone.get_current_timezone()
    return {
        "kept": level,
        "used": formats.size(level.used_bytes),
        "predicted": formats.size(level.predicted_bytes),
        "since": formats.moment(level.oldest_ms, zone),
        "deleted": formats.size(level.deleted_bytes) if level.deleted_bytes else "",
        "from": formats.moment(level.deleted_from_ms, zone),
        "to": formats.moment(level.deleted_to_ms, zone),
    }


urlpatterns: list[URLPattern] = [
    path("settings/brokers/<id:broker_id>/retention", retention, name="broker_retention"),
    path("settings/brokers/<id:broker_id>/retention/plan", preview, name="broker_retention_plan"),
]
