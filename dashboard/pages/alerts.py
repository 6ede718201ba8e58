"""The pages under /alerts: what fires, what may, silences, rules, channels and history, and what people do there."""

from __future__ import annotations

from typing import Any

from django.contrib import messages
from django.http import Http404, HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.utils import timezone
from django.views.decorators.cache import never_cache
from django.views.decorators.http import require_POST, require_safe

from brokers import leases
from brokers.alerts import silences
from brokers.alerts.models import Rule, Silence
from brokers.alerts.templates import TEMPLATES
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActRefusedError, by_request
from dashboard.accounts.guards import require, rule_or_404
from dashboard.accounts.rights import Role, rights_for
from dashboard.acting import alerts as acting
from dashboard.forms.silence import SilenceForm
from dashboard.ids import number_of
from dashboard.queries.alerts.history import history
from dashboard.queries.alerts.lists import channel_rows, rule_rows, sees_silence, silence_rows
from dashboard.queries.alerts.open_alerts import Standing, firing
from dashboard.queries.alerts.page import Tab, alerts_page, brokers_seen
from dashboard.queries.alerts.rule_preview import offers
from dashboard.queries.alerts.visible_alerts import reads_rules, vhost_of

_RULES_BESIDE = 8


@never_cache
@require_safe
def alerts(request: HttpRequest, tab: str = "") -> HttpResponse:
    """Show one tab; `before` (Unix ms) is where the history goes on."""
    return _show(request, Tab(tab))


def _show(request: HttpRequest, tab: Tab, *, status: int = 200, **more: Any) -> HttpResponse:
    rights, zone, now_ms = rights_for(request), timezone.get_current_timezone(), leases.now_ms()
    reads = reads_rules(rights)
    if tab in {Tab.RULES, Tab.CHANNELS}:
        require(rights, Role.VIEWER)
    page = alerts_page(rights, tab, zone, now_ms)
    context: dict[str, Any] = {
        "page": page,
        "live": page.cells,
        "now_ms": now_ms,
        "may_change": rights.administers_all,
        "may_silence": any(scope.role >= Role.OPERATOR for scope in rights.scopes),
    }
    if reads and tab in {Tab.FIRING, Tab.RULES}:
        rows = rule_rows(now_ms)
        context["rules"] = rows[:_RULES_BESIDE] if tab is Tab.FIRING else rows
        if tab is Tab.RULES or not rows:
            context["offers"] = offers(brokers_seen(rights).values(), now_ms)
    if reads and tab in {Tab.FIRING, Tab.CHANNELS}:
        context["channels"] = channel_rows(zone, now_ms)
    if tab is Tab.SILENCES:
        context["silences"] = silence_rows(rights, brokers_seen(rights), zone, now_ms)
        context["form"] = SilenceForm(rights)
    if tab is Tab.HISTORY:
        before_ms = number_of(request.GET.get("before"))
        context["history"] = history(rights, brokers_seen(rights), zone, now_ms, before_ms=before_ms)
    return render(request, "alerts/page.html", {**context, **more}, status=status)


@require_POST
def acknowledge(request: HttpRequest) -> HttpResponse:
    """Acknowledge what some rules (`rule`) found on a `broker`, in one `vhost` where that is given, up to `until`.

    With a `comment` that goes to what is acknowledged already. Everything else stays as it is: what fired after the
    page was drawn, and what was silenced or held back by a cause then. People are to be told of it later.
    """
    rights, post, now_ms = rights_for(request), request.POST, leases.now_ms()
    until_ms = number_of(post.get("until")) or now_ms
    vhost, comment = post.get("vhost"), post.get("comment", "").strip()
    rules = {number_of(rule) for rule in post.getlist("rule")}
    brokers = {broker.pk: broker for broker in Broker.objects.filter(pk=number_of(post.get("broker")) or 0)}
    rows = [
        row
        for row in firing(rights, brokers, until_ms)
        if row.alert.rule_id in rules
        and (row.alert.fired_ms or 0) <= until_ms
        and (vhost is None or vhost_of(row.alert) == vhost)
    ]
    if comment:
        chosen = [row.alert for row in rows if row.standing is Standing.ACKNOWLEDGED]
    else:
        quiet = list(silences.in_force(now_ms))
        loud = [row.alert for row in rows if row.standing is Standing.LOUD]
        chosen = [alert for alert in loud if silences.silenced_by(alert, quiet) is None]
    if chosen:
        acting.acknowledge(by_request(request), chosen, comment)
    else:
        messages.info(request, "These alerts have ended, or are acknowledged, silenced or held back already.")
    return redirect("pages:alerts")


@require_POST
def silence(request: HttpRequest) -> HttpResponse:
    """Create a silence."""
    form = SilenceForm(rights_for(request), request.POST)
    if form.is_valid() and form.save(by_request(request)):
        return redirect("pages:alerts" if "what" in request.POST else "pages:alert_silences")
    return _show(request, Tab.SILENCES, status=422, form=form)


@require_POST
def end_silence(request: HttpRequest, silence_id: int) -> HttpResponse:
    """End a silence now."""
    row = Silence.objects.select_related("rule").filter(pk=silence_id).first()
    if row is None or not sees_silence(rights_for(request), row):
        raise Http404("There is no such silence, or none that you may see.")
    acting.end_silence(by_request(request), row)
    return redirect("pages:alert_silences")


@require_POST
def switch_rule(request: HttpRequest, rule_id: int) -> HttpResponse:
    """Switch a rule on or off, as `on` says."""
    require(rights_for(request), Role.ADMINISTRATOR)
    rule = rule_or_404(rule_id)
    acting.switch_rule(by_request(request), rule, request.POST.get("on") == "yes")
    return redirect("pages:alert_rules")


@require_POST
def take_templates(request: HttpRequest) -> HttpResponse:
    """Make rules of the templates that are ticked (`template`: their numbers), or of all `problems`."""
    require(rights_for(request), Role.ADMINISTRATOR)
    chosen = [number for text in request.POST.getlist("template") if (number := number_of(text)) is not None]
    if "problems" in request.POST:
        existing = set(Rule.objects.values_list("name", flat=True))
        chosen = [
            number
            for number, template in enumerate(TEMPLATES)
            if template.is_problem and template.document.name not in existing
        ]
        if not chosen:
            messages.info(request, "There is a rule for everything under Problems already.")
            return redirect("pages:alert_rules")
    actor = by_request(request)
    for number in chosen:
        if number < len(TEMPLATES):
            try:
                acting.save_rule(actor, TEMPLATES[number].document)
            except ActRefusedError as error:
                messages.warning(request, str(error))
    if not chosen:
        messages.info(request, "Tick the rules to switch on.")
    return redirect("pages:alert_rules")


urlpatterns: list[URLPattern] = [
    path("alerts", alerts, name="alerts"),
    *(path(f"alerts/{tab.value}", alerts, {"tab": tab.value}, name=f"alert_{tab.value}") for tab in Tab if tab.value),
    path("alerts/acknowledge", acknowledge, name="alerts_acknowledge"),
    path("alerts/silence", silence, name="alerts_silence"),
    path("alerts/silences/<id:silence_id>/end", end_silence, name="alert_silence_end"),
    path("alerts/rules/<id:rule_id>/switch", switch_rule, name="alert_rule_switch"),
    path("alerts/templates", take_templates, name="alert_templates"),
]
