"""The alert tabs of Problems (rules, silences, history), and the actions on alerts and rules."""

from __future__ import annotations

from django.contrib import messages
from django.http import Http404, HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.utils import timezone
from django.views.decorators.cache import never_cache
from django.views.decorators.http import require_POST, require_safe
from django.views.generic import RedirectView

from brokers import leases
from brokers.alerts import silences
from brokers.alerts.models import Silence
from brokers.alerts.templates import TEMPLATES
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActRefusedError, by_request
from dashboard.accounts.guards import require, rule_or_404
from dashboard.accounts.rights import Role, rights_for
from dashboard.acting import alerts as acting
from dashboard.forms.silence import SilenceForm
from dashboard.ids import number_of
from dashboard.pages.responses import local_path
from dashboard.queries.alerts.history import history
from dashboard.queries.alerts.lists import last_evaluation, rule_rows, sees_silence, silence_rows
from dashboard.queries.alerts.open_alerts import Standing, firing
from dashboard.queries.alerts.rule_preview import offers
from dashboard.queries.alerts.visible_alerts import vhost_of, visible_brokers


@never_cache
@require_safe
def rules_page(request: HttpRequest) -> HttpResponse:
    """List the rules, and the built-in ones that are not in use yet."""
    rights, now_ms = rights_for(request), leases.now_ms()
    require(rights, Role.VIEWER)
    context = {
        "rules": rule_rows(now_ms),
        "offers": offers(visible_brokers(rights).values(), now_ms),
        "evaluated": last_evaluation(),
        "may_change": rights.administers_all,
    }
    return render(request, "alerts/rules.html", context)


@never_cache
@require_safe
def silences_page(request: HttpRequest) -> HttpResponse:
    """List the silences, with the form for a new one."""
    return _render_silences(request, SilenceForm(rights_for(request)))


def _render_silences(request: HttpRequest, form: SilenceForm) -> HttpResponse:
    rights = rights_for(request)
    rows = silence_rows(rights, visible_brokers(rights), timezone.get_current_timezone(), leases.now_ms())
    status = 422 if form.is_bound else 200
    return render(request, "alerts/silences.html", {"silences": rows, "form": form}, status=status)


@never_cache
@require_safe
def history_page(request: HttpRequest) -> HttpResponse:
    """List when alerts fired and resolved, up to `before` (Unix ms)."""
    rights, zone = rights_for(request), timezone.get_current_timezone()
    before_ms = number_of(request.GET.get("before"))
    events = history(rights, visible_brokers(rights), zone, leases.now_ms(), before_ms=before_ms)
    return render(request, "alerts/history.html", {"history": events})


def _back_to_problems(request: HttpRequest) -> HttpResponse:
    """Return to the page that showed the alert, which keeps its scope."""
    return redirect(local_path(request.POST.get("back", "")) or "pages:problems")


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
        messages.info(request, "These alerts are already resolved, acknowledged, silenced or suppressed.")
    return _back_to_problems(request)


@require_POST
def silence(request: HttpRequest) -> HttpResponse:
    """Create a silence."""
    form = SilenceForm(rights_for(request), request.POST)
    if form.is_valid() and form.save(by_request(request)):
        return _back_to_problems(request) if "what" in request.POST else redirect("pages:alert_silences")
    return _render_silences(request, form)


@require_POST
def end_silence(request: HttpRequest, silence_id: int) -> HttpResponse:
    """End a silence now."""
    row = Silence.objects.select_related("rule").filter(pk=silence_id).first()
    if row is None or not sees_silence(rights_for(request), row):
        raise Http404("This silence does not exist, or you don't have access to it.")
    acting.end_silence(by_request(request), row)
    return redirect("pages:alert_silences")


@require_POST
def switch_rule(request: HttpRequest, rule_id: int) -> HttpResponse:
    """Enable or disable a rule."""
    require(rights_for(request), Role.ADMINISTRATOR)
    rule = rule_or_404(rule_id)
    acting.switch_rule(by_request(request), rule, request.POST.get("on") == "yes")
    return redirect("pages:alert_rules")


@require_POST
def enable_templates(request: HttpRequest) -> HttpResponse:
    """Create the selected built-in rules."""
    require(rights_for(request), Role.ADMINISTRATOR)
    chosen = [number for text in request.POST.getlist("template") if (number := number_of(text)) is not None]
    actor = by_request(request)
    for number in chosen:
        if number < len(TEMPLATES):
            try:
                acting.save_rule(actor, TEMPLATES[number].document)
            except ActRefusedError as error:
                messages.warning(request, str(error))
    if not chosen:
        messages.info(request, "Select at least one rule to enable.")
    return redirect("pages:alert_rules")


urlpatterns: list[URLPattern] = [
    path("alerts", RedirectView.as_view(pattern_name="pages:problems", query_string=True), name="alerts"),
    path("alerts/rules", rules_page, name="alert_rules"),
    path("alerts/silences", silences_page, name="alert_silences"),
    path("alerts/history", history_page, name="alert_history"),
    path("alerts/acknowledge", acknowledge, name="alerts_acknowledge"),
    path("alerts/silence", silence, name="alerts_silence"),
    path("alerts/silences/<id:silence_id>/end", end_silence, name="alert_silence_end"),
    path("alerts/rules/<id:rule_id>/switch", switch_rule, name="alert_rule_switch"),
    path("alerts/templates", enable_templates, name="alert_templates"),
]
