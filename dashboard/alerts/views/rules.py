"""The alert rule editor, with its live preview and backtest."""

from dataclasses import dataclass

from django.contrib import messages
from django.http import Http404, HttpRequest, HttpResponse, QueryDict
from django.shortcuts import redirect, render
from django.urls import path, reverse
from django.urls.resolvers import URLPattern
from django.views.decorators.debug import sensitive_post_parameters
from django.views.decorators.http import require_http_methods, require_POST, require_safe
from django_htmx.http import trigger_client_event

from brokers.alerts.models import Rule
from brokers.alerts.rules.built_in import NUMBERED_TEMPLATES
from brokers.alerts.rules.document import document_to_rule, dump_rule_document, rule_to_document
from brokers.alerts.text.rule_descriptions import (
    describe_rule_scope,
    describe_rule_settings,
    format_rule_condition,
)
from brokers.alerts.values.problem_flags import PROBLEMS
from brokers.core import clock
from brokers.core.units.patterns import escape_glob, format_pattern_list
from brokers.metrics.series.metrics import Kind
from brokers.notifications.channels.kinds import KINDS
from brokers.notifications.channels.services import repeat_failed_checks
from brokers.teams.models import Team
from dashboard.accounts.audit import ActionRefusedError, get_request_actor
from dashboard.accounts.guards import require_global_admin, require_role
from dashboard.accounts.rights import Role, get_request_rights
from dashboard.accounts.rule_access import (
    RuleAccess,
    get_visible_rule_or_404,
    list_selectable_channels,
    may_create_rules,
)
from dashboard.alerts.actions import rules as acting
from dashboard.alerts.actions.channels import send_test_notification
from dashboard.alerts.forms.channel import InlineChannelForm
from dashboard.alerts.forms.rule import RuleForm
from dashboard.alerts.forms.rule_values import clear_dependent_fields
from dashboard.alerts.queries.rule_advice import describe_draft_recipients, list_delivery_warnings, list_similar_rules
from dashboard.alerts.queries.rule_backtest import SPANS, compute_backtest_summary
from dashboard.alerts.queries.rule_chart import RuleChart
from dashboard.alerts.queries.rule_preview import preview_rule
from dashboard.alerts.queries.thresholds import round_up_to_nice_number
from dashboard.alerts.views.rule_scope import EditorScope
from dashboard.common.public_url import suggest_public_url
from dashboard.core.ids import parse_whole_number
from dashboard.core.in_place import get_dialog_parent_url
from dashboard.core.responses import redirect_with_full_page_load

_SPAN = "7d"
_SPANS = [(name, word) for name, (word, _, _) in SPANS.items()]


@sensitive_post_parameters()
@require_http_methods(["GET", "HEAD", "POST"])
def new_rule(request: HttpRequest, *, brief: bool = False) -> HttpResponse:
    """Create a rule. The query string can prefill `measure`, `kind`, `broker`, `vhost`, `include` and `above`.

    With `brief`, the form is a dialog that shows only the threshold, the channels and the backtest.
    """
    access = _get_alert_rule_permissions(request)
    if request.method != "POST":
        query, scope = _convert_names_to_glob_patterns(access, request.GET), EditorScope.from_request(request, access)
        return _Editor(request, RuleForm(access, _apply_defaults_for_new_rule(access, query, scope)), brief).render()
    editor = _Editor(request, RuleForm(access, request.POST), brief, InlineChannelForm.from_data(request.POST))
    # The dialog's "More options" button brings its values to the full form.
    return editor.render() if "expand" in request.POST else editor.save()


@sensitive_post_parameters()
@require_http_methods(["GET", "HEAD", "POST"])
def edit_rule(request: HttpRequest, rule_id: int) -> HttpResponse:
    access = _get_alert_rule_permissions(request)
    rule = get_visible_rule_or_404(access, rule_id)
    if request.method != "POST":
        return _Editor(request, RuleForm(access, stored=rule)).render()
    form = RuleForm(access, request.POST, rule)
    editor = _Editor(request, form, new_channel=InlineChannelForm.from_data(request.POST))
    if _has_edit_conflict(request, form, rule):
        return editor.render(
            f"{rule.changed_by or 'Another user'} changed this rule while you were editing, so nothing was saved. "
            f"The rule is now {describe_rule_settings(rule)}. Save again to overwrite it with your version.",
            status=422,
        )
    return editor.save()


def _get_alert_rule_permissions(request: HttpRequest) -> RuleAccess:
    return RuleAccess.from_rights(get_request_rights(request))


def _apply_defaults_for_new_rule(access: RuleAccess, query: QueryDict, scope: EditorScope) -> QueryDict:
    """Default to the scope in the top bar, or else to one that the user can access. Notify owners if teams exist."""
    fields = query.copy()
    role = Role.OPERATOR if may_create_rules(access.rights) else Role.VIEWER
    if not {"broker", "vhost"} & fields.keys() and access.has_role_on_broker_and_vhost(role, *scope.patterns):
        fields["broker"], fields["vhost"] = scope.patterns
    scopes = sorted(access.list_scopes_with_role(role), key=lambda granted: granted[0] != scope.patterns[0])
    if scopes and not access.rights.has_role(Role.OPERATOR) and not fields.get("broker"):
        fields["broker"], fields["vhost"] = scopes[0][0], fields.get("vhost") or scopes[0][1]
    if Team.objects.exists():
        fields.setdefault("notify_owners", "on")
    return fields


def _convert_names_to_glob_patterns(access: RuleAccess, query: QueryDict) -> QueryDict:
    """If the query has `exact`, convert its broker, vhost and object names to patterns that match only those."""
    if "exact" not in query:
        return query
    fields = query.copy()
    names = {broker.pk: name for name, broker in access.brokers.items()}
    fields["broker"] = escape_glob(names.get(parse_whole_number(query.get("broker_id")) or 0, ""))
    vhost, name = query.get("vhost", ""), query.get("object", "")
    fields["vhost"] = escape_glob(vhost)
    # For a vhost, chart links pass its name in `vhost`.
    fields["include"] = format_pattern_list([escape_glob(vhost if query.get("kind") == Kind.VHOST else name)])
    return fields


@dataclass
class _Editor:
    """Renders and saves a rule form, together with the channel that is being added in it."""

    request: HttpRequest
    form: RuleForm
    brief: bool = False
    new_channel: InlineChannelForm | None = None
    # The name of the channel that this request has saved and checked.
    added_channel: str = ""

    @property
    def stored(self) -> Rule | None:
        return None if self.form.is_new else self.form.stored

    def save(self) -> HttpResponse:
        request = self.request
        if self.form.document is None or not self._add_channel():
            return self.render(status=422)
        warnings = self.form.list_warnings()
        try:
            rule = acting.save_rule(get_request_actor(request), self.form.document, self.stored)
        except ActionRefusedError as error:
            return self.render(str(error), status=422)
        repeat_failed_checks([name for name in (*rule.notify, *rule.escalate_to) if name != self.added_channel])
        warnings += list_delivery_warnings(self.form.access, rule)
        if warnings:
            messages.warning(request, " ".join([f"Saved “{rule.name}”.", *warnings]))
        elif self.brief:
            messages.success(request, f"Saved “{rule.name}”.")
        list_url = EditorScope.from_request(request, self.form.access, rule).list_url
        return redirect_with_full_page_load(request, get_dialog_parent_url(request) or list_url)

    def _add_channel(self) -> bool:
        """Save the new channel, if any, and select it in the rule form. Return False if the channel is invalid."""
        if (form := self.new_channel) is None:
            return True
        actor = get_request_actor(self.request)
        if not (form.is_valid() and form.save(actor) and form.channel):
            return False
        # A failure is stored in the channel, and reported with the rule's other warnings.
        if form.cleaned_data["send_test"] and send_test_notification(actor, form.channel).is_delivered:
            messages.success(self.request, f"Sent a test notification to {form.channel.name}.")
        data = self.request.POST.copy()
        data.appendlist("notify", form.channel.name)
        self.added_channel = form.channel.name
        self.form, self.new_channel = RuleForm(self.form.access, data, self.stored), None
        return True

    def render(self, problem: str = "", *, status: int = 200) -> HttpResponse:
        form, access = self.form, self.form.access
        may_create = may_create_rules(access.rights)
        if self.brief and form.rule:
            may_create = access.has_role_on_rule(Role.OPERATOR, form.rule)
        context = {
            "form": form,
            "stored": self.stored,
            "brief": self.brief,
            "save_url": self.request.path if self.stored else reverse("pages:alert_rule_new"),
            "list_url": EditorScope.from_request(self.request, access).list_url,
            "problem": problem or " ".join(map(str, form.non_field_errors())),
            "channels": list_selectable_channels(access.rights, self.stored),
            "channel_kinds": KINDS.values(),
            "new_channel": self.new_channel,
            "may_change": access.may_edit(self.stored) if self.stored else may_create,
            **_build_preview_context(form, adds_channel=self.new_channel is not None),
        }
        template = "alerts/rule_dialog.html" if self.brief else "alerts/rule.html"
        return render(self.request, template, context, status=status)


def _has_edit_conflict(request: HttpRequest, form: RuleForm, rule: Rule) -> bool:
    """Return whether saving would overwrite a change made since the form was rendered.

    There is no conflict if the submitted values equal the stored ones, as when a form is submitted twice.
    """
    drawn_ms = parse_whole_number(request.POST.get("changed"))
    if drawn_ms is None or drawn_ms == rule.changed_ms:
        return False
    return form.document is None or dump_rule_document(form.document) != dump_rule_document(rule_to_document(rule))


def _read_edited_form(request: HttpRequest, params: QueryDict) -> RuleForm:
    access, rule_id = _get_alert_rule_permissions(request), parse_whole_number(params.get("rule"))
    return RuleForm(access, params, get_visible_rule_or_404(access, rule_id) if rule_id else None)


@require_safe
@require_global_admin
def render_new_channel_fields(request: HttpRequest) -> HttpResponse:
    """Render the fields for the channel type that the user selected in the rule form."""
    form = InlineChannelForm.from_data(request.GET, is_submitted=False, suggested_url=suggest_public_url(request))
    return render(request, "alerts/rule_channel_fields.html", {"new_channel": form})


@require_safe
def rule_preview_fragment(request: HttpRequest) -> HttpResponse:
    """Render a preview of the rule being edited: which objects it matches, and whether it would fire now."""
    form = _read_edited_form(request, request.GET)
    context = {"form": form, "swaps": True, "brief": "brief" in request.GET}
    preview = _build_preview_context(form, adds_channel=request.GET.get("channel-kind") in KINDS)
    return render(request, "alerts/rule_now.html", context | preview)


def _build_preview_context(form: RuleForm, *, adds_channel: bool) -> dict[str, object]:
    rule = form.rule
    if rule is None or form.document is None:
        return {"now": None}
    rights = form.access.rights
    selectable = {channel.name for channel in list_selectable_channels(rights, form.stored)}
    advice = "Create a channel below" if rights.is_global_admin else "Ask an administrator for a channel"
    if selectable:
        advice = "Select an enabled channel for this severity" if rule.notify else "Select a channel"
    return {
        "recipients": describe_draft_recipients(form.access, rule, selectable, adds_channel=adds_channel),
        "advice": advice,
        "warnings": form.list_warnings(),
        "similar": list_similar_rules(form.access, rule) if form.is_new else [],
        "now": preview_rule(rule, form.access.brokers.values(), clock.now_ms()),
        "fires": format_rule_condition(rule),
        "watches": describe_rule_scope(rule),
    }


@require_safe
def render_rule_condition_fields(request: HttpRequest) -> HttpResponse:
    """Render the rule form's condition fields again after the user changes the object type, metric or comparison."""
    fields = clear_dependent_fields(request.GET, request.headers.get("HX-Trigger-Name", ""))
    if "could_recur" not in fields:
        fields["mute_recurring"] = "on"
    kind_changed = request.headers.get("HX-Trigger-Name") == "object_type"
    context = {"form": _read_edited_form(request, fields), "swaps": True, "kind_changed": kind_changed}
    context["brief"] = "brief" in fields
    answer = render(request, "alerts/rule_measure.html", context)
    return trigger_client_event(answer, "warren:compared", after="settle")


@require_safe
def backtest_rule(request: HttpRequest) -> HttpResponse:
    """Show when the edited rule would have fired in the past. The `span` parameter selects the period."""
    rights = get_request_rights(request)
    form, span = _read_edited_form(request, request.GET), request.GET.get("span", "")
    rule = form.rule
    span = span if span in SPANS else _SPAN
    context: dict[str, object] = {"form": form, "rule": rule, "span": span, "spans": _SPANS, "past": None}
    context["brief"] = "brief" in request.GET
    if rule is None or (form.kind, form.measure) in PROBLEMS:
        return render(request, "alerts/rule_past.html", {**context, "unkept": rule is not None})
    brokers = list(form.access.brokers.values())
    scope = EditorScope.from_request(request, form.access, rule)
    narrowed = scope.narrow(rule)
    if narrowed.vhost != rule.vhost or (narrowed.broker != rule.broker and len(brokers) > 1):
        context["limited_to"] = scope.label
    backtest = compute_backtest_summary(narrowed, brokers, span, clock.now_ms(), rights.user_id)
    if backtest is None:
        return HttpResponse(status=204)
    chart = backtest.chart
    slider = _build_threshold_slider(form, chart) if chart.plot and chart.plot.threshold else None
    return render(request, "alerts/rule_past.html", {**context, "past": backtest, "slider": slider})


def _build_threshold_slider(form: RuleForm, chart: RuleChart) -> dict[str, str]:
    """Return the range, step and value of the threshold slider. The range matches the chart's vertical axis."""
    least, most = chart.bottom * form.scale.factor, chart.top * form.scale.factor
    step = round_up_to_nice_number((most - least) / 200)
    value = form.scale.format_for_input(form.cleaned_data["threshold"]) if form.compares == "number" else ""
    return {"least": f"{least:.10g}", "most": f"{most:.10g}", "step": f"{step:.10g}", "value": value}


@require_POST
def delete_rule(request: HttpRequest, rule_id: int) -> HttpResponse:
    """Delete a rule with its history."""
    access = _get_alert_rule_permissions(request)
    acting.delete_rule(get_request_actor(request), get_visible_rule_or_404(access, rule_id))
    return redirect(EditorScope.from_request(request, access).list_url)


@require_safe
def new_rule_from_template(request: HttpRequest, number: int) -> HttpResponse:
    """Show the form for a new rule, prefilled from the built-in template with the given number."""
    require_role(get_request_rights(request), Role.VIEWER)
    if parse_whole_number(str(number)) is None or number >= len(NUMBERED_TEMPLATES):
        raise Http404("There is no such template.")
    access, rule = _get_alert_rule_permissions(request), document_to_rule(NUMBERED_TEMPLATES[number].document)
    rule = EditorScope.from_request(request, access, rule).narrow(rule)
    return _Editor(request, RuleForm(access, stored=rule)).render()


urlpatterns: list[URLPattern] = [
    path("alerts/rules/new", new_rule, name="alert_rule_new"),
    path("alerts/rules/new/<id:number>", new_rule_from_template, name="alert_rule_from"),
    path("alerts/rules/threshold", new_rule, {"brief": True}, name="alert_rule_dialog"),
    path("alerts/rules/channel", render_new_channel_fields, name="alert_rule_channel"),
    path("alerts/rules/now", rule_preview_fragment, name="alert_rule_now"),
    path("alerts/rules/compare", render_rule_condition_fields, name="alert_rule_compare"),
    path("alerts/rules/past", backtest_rule, name="alert_rule_past"),
    path("alerts/rules/<id:rule_id>", edit_rule, name="alert_rule"),
    path("alerts/rules/<id:rule_id>/delete", delete_rule, name="alert_rule_delete"),
]
