"""The settings page for how long a broker's history is kept. It shows disk usage and what a change would delete."""

from typing import Any

from django.contrib import messages
from django.http import HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.utils import timezone
from django.views.decorators.http import require_http_methods, require_POST

from brokers.core.text import formats
from brokers.metrics.series.retention import get_broker_retention
from brokers.registry.models import Broker
from dashboard.accounts.audit import get_request_actor
from dashboard.accounts.guards import get_broker_and_require_role
from dashboard.accounts.rights import Role, get_request_rights
from dashboard.cluster.actions import retention as acting
from dashboard.cluster.forms.retention import RetentionForm
from dashboard.cluster.queries.retention import ResolutionDiskUsage, build_retention_plan


@require_http_methods(["GET", "POST"])
def retention_page(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Show a broker's retention settings, and save them on POST."""
    broker = get_broker_and_require_role(get_request_rights(request), broker_id, Role.ADMINISTRATOR)
    form = RetentionForm(get_broker_retention(broker.pk), request.POST if request.method == "POST" else None)
    context = _build_context(broker, form)
    if form.is_valid():
        try:
            acting.apply_retention_plan(get_request_actor(request), context["plan"], request.POST.get("confirm", ""))
        except acting.UnconfirmedError:
            context["unconfirmed"] = True
        else:
            messages.success(request, f"Saved the retention settings for {broker.name}.")
            return redirect("pages:broker_retention", broker.pk)
    return render(request, "cluster/retention.html", context, status=422 if form.is_bound else 200)


@require_POST
def preview_retention_change(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Render the effect of the entered retention periods without saving them."""
    broker = get_broker_and_require_role(get_request_rights(request), broker_id, Role.ADMINISTRATOR)
    form = RetentionForm(get_broker_retention(broker.pk), request.POST)
    return render(request, "cluster/retention_plan.html", _build_context(broker, form))


def _build_context(broker: Broker, form: RetentionForm) -> dict[str, Any]:
    context: dict[str, Any] = {"broker": broker, "form": form}
    if not form.errors:
        planned = build_retention_plan(broker, form.retention)
        context |= {
            "plan": planned,
            "levels": [_build_disk_usage_row(level) for level in planned.levels],
            "used": formats.format_size(planned.used_bytes),
            "predicted": formats.format_size(planned.predicted_bytes),
            "changed": planned.retention != planned.stored,
            "deleted": formats.format_size(planned.deleted_bytes),
        }
    return context


def _build_disk_usage_row(level: ResolutionDiskUsage) -> dict[str, Any]:
    zone = timezone.get_current_timezone()
    return {
        "kept": level,
        "used": formats.format_size(level.used_bytes),
        "predicted": formats.format_size(level.predicted_bytes),
        "since": formats.to_datetime(level.oldest_ms, zone),
        "deleted": formats.format_size(level.deleted_bytes) if level.deleted_bytes else "",
        "from": formats.to_datetime(level.deleted_from_ms, zone),
        "to": formats.to_datetime(level.deleted_to_ms, zone),
    }


urlpatterns: list[URLPattern] = [
    path("settings/brokers/<id:broker_id>/retention", retention_page, name="broker_retention"),
    path("settings/brokers/<id:broker_id>/retention/plan", preview_retention_change, name="broker_retention_plan"),
]
