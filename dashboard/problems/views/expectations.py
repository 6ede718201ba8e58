"""The action "This is expected", and the Expected tab of the Problems page."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from http import HTTPStatus

from django.contrib import messages
from django.core.paginator import Paginator
from django.http import Http404, HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path, reverse
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_http_methods, require_POST, require_safe

from brokers.core import clock
from brokers.core.nul_characters import replace_nul_characters
from brokers.core.text.queue_links import build_queue_url
from brokers.findings.expectations import can_be_declared
from brokers.findings.finding import Finding
from brokers.findings.levels import format_level
from brokers.metrics.series.latest_snapshot import get_latest_snapshot
from brokers.problems.incidents.problem import Problem
from brokers.problems.incidents.wording import describe_finding
from brokers.registry.models import Broker
from brokers.teams.expected import OUTAGES
from brokers.teams.models import QueueProfile
from dashboard.accounts.audit import ActionRefusedError, Actor, get_request_actor
from dashboard.accounts.guards import get_broker_or_404, require_role
from dashboard.accounts.rights import Role, get_request_rights
from dashboard.alerts.queries.visible_alerts import get_visible_brokers
from dashboard.common.queues.visible_queue import find_queue
from dashboard.common.scope import parse_scope_from_url
from dashboard.core.in_place import get_dialog_parent_url
from dashboard.core.responses import sanitize_local_path
from dashboard.problems.actions import expectations as acting
from dashboard.problems.expectation_forms import ALWAYS, PATTERN, UNUSED, ExpectForm, WorkPatternForm
from dashboard.problems.queries import expectations as queries
from dashboard.problems.views.problems import get_problem_or_404

_PAGE_SIZE = 50
_MEMBERS_SHOWN = 100


@require_safe
def expected_page(request: HttpRequest, broker_id: int | None = None) -> HttpResponse:
    rights = get_request_rights(request)
    vhost = parse_scope_from_url(request).vhost
    brokers = get_visible_brokers(rights) if broker_id is None else {broker_id: get_broker_or_404(rights, broker_id)}
    rows = queries.list_expectations(rights, brokers, vhost)
    work = queries.list_work_patterns(rights, brokers, vhost)
    context = {
        "rows": Paginator(rows, _PAGE_SIZE).get_page(request.GET.get("page")),
        "work_patterns": Paginator(work, _PAGE_SIZE).get_page(request.GET.get("work_page")),
        "team_patterns": queries.list_team_patterns(rights, brokers, vhost),
    }
    return render(request, "expectations/list.html", context)


@require_http_methods(["GET", "HEAD", "POST"])
def expect(request: HttpRequest, broker_id: int, key: str) -> HttpResponse:
    """Show and process the form that marks a problem as expected. Notifications link to it."""
    rights = get_request_rights(request)
    problem = get_problem_or_404(rights, broker_id, key)
    if request.method != "POST":
        require_role(rights, Role.OPERATOR, problem.broker, problem.fault.vhost)
    back = get_dialog_parent_url(request) or reverse("pages:problem", args=[broker_id, key])
    try:
        finding = acting.get_finding(problem)
    except ActionRefusedError as error:
        messages.info(request, str(error))
        return redirect(back)
    others = queries.list_other_members(rights, problem, clock.now_ms())
    members = [one for one in others if one.finding]
    included = queries.find_included_fault(broker_id, finding)
    form = ExpectForm(finding, included, request.POST if request.method == "POST" else None)
    if form.is_valid():
        try:
            _save_expectation(get_request_actor(request), problem.broker, finding, form)
        except acting.InvalidExpectationError as error:
            form.add_errors(error.errors)
        else:
            _mark_selected_members(request, members, form.cleaned_data["reason"])
            messages.success(request, "Marked as expected. You can undo this under Problems › Expected.")
            return redirect(back)
    facts = [(finding.kind.capitalize(), problem.subject)] if finding.name and finding.kind != "vhost" else []
    title, _ = describe_finding(get_latest_snapshot(broker_id), finding)
    facts.append(("Problem", title))
    if finding.level is not None:
        facts.append(("Level", format_level(finding.level, finding.unit)))
    context = {
        "form": form,
        "problem": problem,
        "finding": finding,
        "facts": facts,
        "problem_title": title,
        "firing_rules": queries.list_rules_that_keep_firing([problem, *others]),
        "similar_count": len(queries.list_similar_questions(broker_id, finding)),
        "members": members[:_MEMBERS_SHOWN],
        "unlisted_count": len(members[_MEMBERS_SHOWN:]),
        "selected": request.POST.getlist("member"),
        "fits_team_file": can_be_declared(finding, has_upper_level=True) and finding.code not in OUTAGES,
        "needs_upper_level": not can_be_declared(finding, has_upper_level=False),
        "back": back,
    }
    return render(request, "expectations/expect.html", context, status=_get_status(form))


def _save_expectation(actor: Actor, broker: Broker, finding: Finding, form: ExpectForm) -> None:
    data = form.cleaned_data
    if data["when"] == PATTERN:
        _save_work_pattern(actor, broker, finding.vhost, finding.name, form)
        return
    terms = acting.Terms(reason=data["reason"], recurring=data["when"] == ALWAYS)
    similar = queries.list_similar_questions(broker.pk, finding) if data["similar"] else []
    # The fault may have had no level when the form was opened.
    up_to = data.get("up_to", terms.up_to) if "up_to" in form.data else terms.up_to
    acting.mark_as_expected(actor, broker, finding, replace(terms, up_to=up_to, included=form.included))
    for other in similar:
        acting.mark_as_expected(actor, broker, other, terms)


def _mark_selected_members(request: HttpRequest, members: Sequence[Problem], reason: str) -> None:
    selected = set(request.POST.getlist("member"))
    for member in members:
        if (finding := member.finding) and member.fault.key in selected:
            terms = acting.Terms(reason=reason, recurring=False)
            acting.mark_as_expected(get_request_actor(request), member.broker, finding, terms)


def _save_work_pattern(actor: Actor, broker: Broker, vhost: str, name: str, form: WorkPatternForm) -> None:
    data = form.cleaned_data
    acting.set_work_pattern(
        actor, broker, vhost, name, pattern=data["work_pattern"], interval=data["work_interval"], reason=data["reason"]
    )


@require_http_methods(["GET", "HEAD", "POST"])
def expect_work_pattern(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Set a queue's work pattern, whether or not the queue has a problem."""
    rights = get_request_rights(request)
    broker = get_broker_or_404(rights, broker_id)
    vhost = replace_nul_characters(request.GET.get("vhost", ""))
    name = replace_nul_characters(request.GET.get("name", ""))
    require_role(rights, Role.OPERATOR, broker, vhost)
    queue = find_queue(rights, broker_id, vhost, name, clock.now_ms())
    # A profile outlives its queue.
    profile = QueueProfile.objects.filter(broker=broker, vhost=vhost, name=name).first()
    if queue is None and profile is None:
        raise Http404("This queue doesn’t exist, or you don’t have permission to view it.")
    form = WorkPatternForm(request.POST if request.method == "POST" else None)
    if unused := queries.select_unused_mark(broker_id, vhost, name).first():
        form.initial = {"work_pattern": UNUSED, "reason": unused.reason}
    elif profile:
        form.initial = {
            "work_pattern": profile.work_pattern,
            "work_interval": profile.work_interval,
            "reason": profile.work_reason,
        }
    own_url = build_queue_url(broker_id, vhost, name) if queue else reverse("pages:expected")
    back = get_dialog_parent_url(request) or own_url
    if form.is_valid():
        actor = get_request_actor(request)
        if form.cleaned_data["work_pattern"] != UNUSED:
            _save_work_pattern(actor, broker, vhost, name, form)
            return redirect(back)
        if queue is not None and not queue.get_metric("consumers") > 0:
            acting.mark_as_unused(actor, broker, queue, form.cleaned_data["reason"])
            return redirect(back)
        form.add_errors({"work_pattern": "Only an existing queue without consumers can be unused."})
    context = {"form": form, "broker": broker, "vhost": vhost, "facts": [("Queue", name)], "back": back}
    return render(request, "expectations/work_pattern.html", context, status=_get_status(form))


@require_POST
def unexpect(request: HttpRequest, broker_id: int, expectation_id: int) -> HttpResponse:
    """Undo an expectation, or answer a question with no."""
    rights = get_request_rights(request)
    get_broker_or_404(rights, broker_id)
    row = queries.get_expectation_or_404(rights, broker_id, expectation_id)
    try:
        acting.mark_as_unexpected(get_request_actor(request), row)
    except ActionRefusedError as error:
        messages.info(request, str(error))
    else:
        messages.success(request, f"Marked as not expected: {row.title}.")
    return redirect(sanitize_local_path(request.POST.get("back", "")) or "pages:expected")


def _get_status(form: WorkPatternForm) -> HTTPStatus:
    return HTTPStatus.UNPROCESSABLE_ENTITY if form.errors else HTTPStatus.OK


urlpatterns: list[URLPattern] = [
    path("expected", expected_page, name="expected"),
    path("brokers/<id:broker_id>/expected", expected_page, name="broker_expected"),
    path("brokers/<id:broker_id>/expected/<id:expectation_id>/undo", unexpect, name="expectation_undo"),
    path("brokers/<id:broker_id>/problems/<slug:key>/expect", expect, name="problem_expect"),
    path("brokers/<id:broker_id>/queue/expect", expect_work_pattern, name="queue_expect"),
]
