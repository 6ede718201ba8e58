"""The pages under /alerts/rules: a rule's form, and beside it what the rule would say now and would have done."""

from __future__ import annotations

from django.http import Http404, HttpRequest, HttpResponse, QueryDict
from django.shortcuts import redirect, render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.utils import timezone
from django.views.decorators.cache import never_cache
from django.views.decorators.http import require_http_methods, require_POST, require_safe
from django_htmx.http import trigger_client_event

from brokers import leases
from brokers.alerts.document import document_of, plain, rule_of
from brokers.alerts.models import Channel, Rule
from brokers.alerts.problems import PROBLEMS
from brokers.alerts.silences import literally
from brokers.alerts.templates import TEMPLATES
from brokers.registry.models import Broker
from brokers.series.metrics import Kind
from dashboard.accounts.audit import ActRefusedError, by_request
from dashboard.accounts.guards import require, rule_or_404
from dashboard.accounts.rights import Role, rights_for
from dashboard.acting import alerts as acting
from dashboard.forms.alert_rule import RuleForm
from dashboard.ids import number_of
from dashboard.queries.alerts.rule_backtest import SPANS, backtest_summary
from dashboard.queries.alerts.rule_chart import RuleChart
from dashboard.queries.alerts.rule_preview import preview
from dashboard.queries.alerts.rule_words import expression, in_full, watched
from dashboard.queries.alerts.thresholds import round_up

_SPAN = "7d"
_SPANS = [(name, word) for name, (word, _, _) in SPANS.items()]


@never_cache
@require_http_methods(["GET", "HEAD", "POST"])
def new_rule(request: HttpRequest) -> HttpResponse:
    """Make a rule; the address may fill in the form (`measure`, `kind`, `broker`, `vhost`, `object`, `above`)."""
    require(rights_for(request), Role.VIEWER)
    if request.method == "POST":
        return _save(request, RuleForm(request.POST), None)
    return _show(request, RuleForm(_as_patterns(request.GET)), None)


@never_cache
@require_http_methods(["GET", "HEAD", "POST"])
def edit_rule(request: HttpRequest, rule_id: int) -> HttpResponse:
    """Show and change a rule."""
    require(rights_for(request), Role.VIEWER)
    rule = rule_or_404(rule_id)
    if request.method == "POST":
        return _save(request, RuleForm(request.POST, rule), rule)
    return _show(request, RuleForm(stored=rule), rule)


def _as_patterns(query: QueryDict) -> QueryDict:
    """Return the fields of a link that names one object (`exact`) and its broker by `broker_id`."""
    if "exact" not in query:
        return query
    fields = query.copy()
    broker = Broker.objects.filter(pk=number_of(query.get("broker_id")) or 0).first()
    fields["broker"] = literally(broker.name) if broker else ""
    vhost, name = query.get("vhost", ""), query.get("object", "")
    fields["vhost"] = literally(vhost)
    # Charts have a vhost's own name in `vhost`.
    fields["object"] = literally(vhost if query.get("kind") == Kind.VHOST else name)
    return fields


def _save(request: HttpRequest, form: RuleForm, rule: Rule | None) -> HttpResponse:
    if rule is not None and _changed_meanwhile(request, form, rule):
        problem = (
            f"{rule.changed_by or 'Another user'} changed this rule while you were editing, so nothing was saved. "
            f"The rule is now {in_full(rule)}. Save again to overwrite it with your version."
        )
        return _show(request, form, rule, status=422, problem=problem)
    if form.document is None:
        return _show(request, form, rule, status=422)
    try:
        acting.save_rule(by_request(request), form.document, rule)
    except ActRefusedError as error:
        return _show(request, form, rule, status=422, problem=str(error))
    return redirect("pages:alert_rules")


def _changed_meanwhile(request: HttpRequest, form: RuleForm, rule: Rule) -> bool:
    """Tell whether saving would undo what was saved after the form was drawn. Saving twice undoes nothing."""
    drawn_ms = number_of(request.POST.get("changed"))
    if drawn_ms is None or drawn_ms == rule.changed_ms:
        return False
    return form.document is None or plain(form.document) != plain(document_of(rule))


def _show(
    request: HttpRequest, form: RuleForm, rule: Rule | None, *, status: int = 200, problem: str = ""
) -> HttpResponse:
    context = {
        "form": form,
        "stored": rule,
        "problem": problem or " ".join(map(str, form.non_field_errors())),
        "channels": Channel.objects.order_by("name"),
        "has_fallback": Channel.objects.filter(enabled=True, fallback=True).exists(),
        "may_change": rights_for(request).administers_all,
        **_now(form),
    }
    return render(request, "alerts/rule.html", context, status=status)


@never_cache
@require_safe
def rule_now(request: HttpRequest) -> HttpResponse:
    """Answer what a rule that is being edited matches and would say now."""
    require(rights_for(request), Role.VIEWER)
    form = RuleForm(request.GET)
    return render(request, "alerts/rule_now.html", {"form": form, "swaps": True, **_now(form)})


def _now(form: RuleForm) -> dict[str, object]:
    rule = form.rule
    if rule is None:
        return {"now": None}
    return {
        "now": preview(rule, Broker.objects.order_by("name"), leases.now_ms()),
        "fires": expression(rule),
        "watches": watched(rule),
    }


@never_cache
@require_safe
def rule_compare(request: HttpRequest) -> HttpResponse:
    """Answer the fields that a measure is compared by, as they are when it was just chosen."""
    require(rights_for(request), Role.VIEWER)
    fields = request.GET.copy()
    for name in ("threshold", "clear", "compare", "predict", "is"):
        fields.pop(name, None)
    kind_changed = request.headers.get("HX-Trigger-Name") == "object_type"
    context = {"form": RuleForm(fields), "swaps": True, "kind_changed": kind_changed}
    answer = render(request, "alerts/rule_measure.html", context)
    return trigger_client_event(answer, "warren:compared", after="settle")


@never_cache
@require_safe
def rule_past(request: HttpRequest) -> HttpResponse:
    """Answer what a rule that is being edited would have done; `span` is one of SPANS."""
    rights = rights_for(request)
    require(rights, Role.VIEWER)
    form, span = RuleForm(request.GET), request.GET.get("span", "")
    rule = form.rule
    span = span if span in SPANS else _SPAN
    context = {"form": form, "rule": rule, "span": span, "spans": _SPANS, "past": None}
    if rule is None or (form.kind, form.measure) in PROBLEMS:
        return render(request, "alerts/rule_past.html", {**context, "unkept": rule is not None})
    brokers = list(Broker.objects.order_by("name"))
    zone = timezone.get_current_timezone()
    backtest = backtest_summary(rule, brokers, span, zone, leases.now_ms(), rights.user_id)
    if backtest is None:
        return HttpResponse(status=204)
    slider = _slider(form, backtest.chart) if backtest.chart and backtest.chart.threshold else None
    return render(request, "alerts/rule_past.html", {**context, "past": backtest, "slider": slider})


def _slider(form: RuleForm, chart: RuleChart) -> dict[str, str]:
    """Return the ends of the chart as the threshold is entered, and steps of about a hundredth."""
    least, most = chart.bottom * form.scale.factor, chart.top * form.scale.factor
    step = round_up((most - least) / 200)
    value = form["threshold"].value().strip() if form.compares == "number" else ""
    return {"least": f"{least:.10g}", "most": f"{most:.10g}", "step": f"{step:.10g}", "value": value}


@require_POST
def delete_rule(request: HttpRequest, rule_id: int) -> HttpResponse:
    """Delete a rule with its history."""
    require(rights_for(request), Role.ADMINISTRATOR)
    acting.delete_rule(by_request(request), rule_or_404(rule_id))
    return redirect("pages:alert_rules")


@never_cache
@require_safe
def from_template(request: HttpRequest, number: int) -> HttpResponse:
    """Open the form with a template in it."""
    require(rights_for(request), Role.VIEWER)
    if number_of(str(number)) is None or number >= len(TEMPLATES):
        raise Http404("There is no such template.")
    return _show(request, RuleForm(stored=rule_of(TEMPLATES[number].document)), None)


urlpatterns: list[URLPattern] = [
    path("alerts/rules/new", new_rule, name="alert_rule_new"),
    path("alerts/rules/new/<id:number>", from_template, name="alert_rule_from"),
    path("alerts/rules/now", rule_now, name="alert_rule_now"),
    path("alerts/rules/compare", rule_compare, name="alert_rule_compare"),
    path("alerts/rules/past", rule_past, name="alert_rule_past"),
    path("alerts/rules/<id:rule_id>", edit_rule, name="alert_rule"),
    path("alerts/rules/<id:rule_id>/delete", delete_rule, name="alert_rule_delete"),
]
