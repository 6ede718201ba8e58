"""The settings page for automatic scans."""

from __future__ import annotations

from http import HTTPStatus

from django.contrib import messages
from django.core.paginator import Paginator
from django.http import HttpRequest, HttpResponse
from django.shortcuts import get_object_or_404, redirect, render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_http_methods, require_safe

from brokers.auto_scans.models import AutoScanRule
from brokers.registry.models import Broker
from brokers.registry.pattern_check import PatternCheck
from brokers.units.patterns import escape_glob
from dashboard.accounts.audit import get_request_actor
from dashboard.accounts.guards import require_global_admin
from dashboard.messages.actions import auto_scans as acting
from dashboard.messages.forms.auto_scans import AutoScanRuleForm
from dashboard.messages.queries.auto_scans import list_covered_queues


@require_safe
@require_global_admin
def auto_scans_page(request: HttpRequest) -> HttpResponse:
    """List the rules and the queues that they cover."""
    queues = Paginator(list_covered_queues(), 50).get_page(request.GET.get("page"))
    context = {"rules": AutoScanRule.objects.select_related("broker"), "queues": queues}
    return render(request, "messages/auto_scans/settings.html", context)


@require_http_methods(["GET", "POST"])
@require_global_admin
def add_rule(request: HttpRequest) -> HttpResponse:
    # A link can't preselect the risky option.
    initial = {**request.GET.dict(), "raise_delivery_counts": False}
    form = AutoScanRuleForm(request.POST if request.method == "POST" else None, initial=initial)
    if form.is_valid():
        values = form.cleaned_data
        broker = get_object_or_404(Broker, pk=values["broker"])
        acting.add_rule(
            get_request_actor(request),
            broker,
            values["vhost"],
            values["queue"],
            raise_delivery_counts=values["raise_delivery_counts"],
        )
        messages.success(request, "Enabled automatic scans.")
        patterns = escape_glob(broker.name), values["vhost"], values["queue"]
        if warning := PatternCheck().find_warning("queue", *patterns, entry="rule"):
            messages.warning(request, warning)
        return redirect("pages:auto_scans")
    status = HTTPStatus.UNPROCESSABLE_ENTITY if form.is_bound else HTTPStatus.OK
    return render(request, "messages/auto_scans/add.html", {"form": form}, status=status)


@require_http_methods(["GET", "POST"])
@require_global_admin
def delete_rule(request: HttpRequest, rule_id: int) -> HttpResponse:
    rule = get_object_or_404(AutoScanRule, pk=rule_id)
    if request.method == "POST":
        acting.delete_rule(get_request_actor(request), rule)
        messages.success(request, "Deleted the rule.")
        return redirect("pages:auto_scans")
    context = {
        "noun": "rule",
        "name": f"{rule.broker.name} · {rule.vhost} · {rule.queue}",
        "effect": "Warren will stop scanning these queues for new failures, unless another rule covers them.",
        "back": "pages:auto_scans",
    }
    return render(request, "messages/content/delete.html", context)


urlpatterns: list[URLPattern] = [
    path("settings/automatic-scans", auto_scans_page, name="auto_scans"),
    path("settings/automatic-scans/add", add_rule, name="auto_scans_add"),
    path("settings/automatic-scans/<id:rule_id>/delete", delete_rule, name="auto_scans_delete"),
]
