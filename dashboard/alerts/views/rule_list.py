"""The list of alert rules, and the built-in rules that can be enabled from it."""

from django.contrib import messages
from django.http import HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_POST, require_safe

from brokers.alerts.rules.built_in import NUMBERED_TEMPLATES
from brokers.alerts.values.current_values import ScopeCache
from brokers.core import clock
from brokers.core.nul_characters import replace_nul_characters
from dashboard.accounts.audit import ActionRefusedError, get_request_actor
from dashboard.accounts.guards import get_broker_or_404, require_role
from dashboard.accounts.rights import Role, get_request_rights
from dashboard.accounts.rule_access import RuleAccess, get_visible_rule_or_404, may_create_rules
from dashboard.alerts.actions import rules as acting
from dashboard.alerts.queries.rule_list import build_rule_rows, get_last_evaluation, list_rules_in_scope
from dashboard.alerts.queries.rule_preview import preview_rule, suggest_rule_templates
from dashboard.alerts.queries.rule_recipients import RuleRecipients
from dashboard.common.scope import parse_scope_from_url
from dashboard.core.ids import parse_whole_number
from dashboard.core.responses import sanitize_local_path


@require_safe
def rules_page(request: HttpRequest, broker_id: int | None = None) -> HttpResponse:
    """List the alert rules for the selected broker and vhost, and the built-in rules that are not in use yet."""
    rights, now_ms = get_request_rights(request), clock.now_ms()
    access, sees_all = RuleAccess.from_rights(rights), rights.has_role(Role.VIEWER)
    broker = None if broker_id is None else get_broker_or_404(rights, broker_id)
    vhost = replace_nul_characters(parse_scope_from_url(request).vhost)
    rules = list_rules_in_scope(access, broker, vhost)
    reader = RuleRecipients(access)
    context = {
        "built_in": reader.list_built_in_rules(broker, vhost),
        "rules": build_rule_rows(reader, rules, now_ms, broker_id, vhost),
        "editable": {rule.pk for rule in rules if access.may_edit(rule)},
        "offers": suggest_rule_templates(health_checks=False) if sees_all else [],
        "duplicates": suggest_rule_templates(health_checks=True) if sees_all else [],
        "evaluated": get_last_evaluation() if sees_all else None,
        "sees_all": sees_all,
        "may_create": may_create_rules(rights),
        "may_change": rights.is_global_admin,
    }
    return render(request, "alerts/rules.html", context)


@require_safe
def render_template_previews(request: HttpRequest) -> HttpResponse:
    """Render what one list of built-in rules currently matches. This checks every queue, so it loads after the page."""
    rights = get_request_rights(request)
    require_role(rights, Role.VIEWER)
    offers = suggest_rule_templates(health_checks=request.GET.get("health_checks") == "yes")
    brokers, scopes = RuleAccess.from_rights(rights).brokers.values(), ScopeCache()
    previews = [(offer, preview_rule(offer.rule, brokers, clock.now_ms(), scopes)) for offer in offers]
    return render(request, "alerts/offer_previews.html", {"previews": previews})


@require_POST
def toggle_rule(request: HttpRequest, rule_id: int) -> HttpResponse:
    rule = get_visible_rule_or_404(RuleAccess.from_rights(get_request_rights(request)), rule_id)
    acting.set_rule_enabled(get_request_actor(request), rule, request.POST.get("on") == "yes")
    return redirect(sanitize_local_path(request.POST.get("back", "")) or "pages:alert_rules")


@require_POST
def enable_built_in_rules(request: HttpRequest) -> HttpResponse:
    """Create an alert rule from each built-in template that the user selected."""
    require_role(get_request_rights(request), Role.ADMINISTRATOR)
    chosen = [number for text in request.POST.getlist("template") if (number := parse_whole_number(text)) is not None]
    actor = get_request_actor(request)
    for number in chosen:
        if number < len(NUMBERED_TEMPLATES):
            try:
                acting.save_rule(actor, NUMBERED_TEMPLATES[number].document)
            except ActionRefusedError as error:
                messages.warning(request, str(error))
    if not chosen:
        messages.info(request, "Select at least one rule to enable.")
    return redirect(sanitize_local_path(request.POST.get("back", "")) or "pages:alert_rules")


urlpatterns: list[URLPattern] = [
    path("alerts/rules", rules_page, name="alert_rules"),
    path("brokers/<id:broker_id>/alerts/rules", rules_page, name="broker_alert_rules"),
    path("alerts/rules/<id:rule_id>/switch", toggle_rule, name="alert_rule_switch"),
    path("alerts/templates", enable_built_in_rules, name="alert_templates"),
    path("alerts/templates/previews", render_template_previews, name="alert_template_previews"),
]
