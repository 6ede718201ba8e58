"""Views that acknowledge and silence a problem, an incident or a group of similar problems."""

import math
from collections.abc import Sequence
from http import HTTPStatus

from django.contrib import messages
from django.http import HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path, reverse
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_http_methods, require_POST, require_safe

from brokers.core import clock
from brokers.core.severity import RANKS, Severity
from brokers.core.text import formats
from brokers.core.text.wording import format_quantity
from brokers.problems.problem import Problem, ProblemStatus
from brokers.problems.queue_incidents import is_loss
from brokers.teams.ownership import get_user_team_ids
from dashboard.accounts.audit import ActionRefusedError, get_request_actor
from dashboard.accounts.guards import get_broker_or_404, require_role
from dashboard.accounts.rights import Role, get_request_rights
from dashboard.alerts.forms.silence_period import UNTIL_WORSE
from dashboard.core.in_place import get_dialog_parent_url
from dashboard.core.responses import sanitize_local_path
from dashboard.problems.actions import problems as acting
from dashboard.problems.expectation_forms import ExpectForm
from dashboard.problems.forms import AcknowledgeForm, SilenceProblemForm
from dashboard.problems.queries.expectations import find_problem_to_expect
from dashboard.problems.queries.filters import Filters, filter_by_owner, is_queue_incident
from dashboard.problems.queries.groups import hash_members, select_operable_problems
from dashboard.problems.queries.open_problems import list_open_problems
from dashboard.problems.queries.problem_page import build_single_row
from dashboard.problems.views.problems import get_problem_or_404

_GONE = "These problems have changed or are resolved. Nothing was changed."


@require_http_methods(["GET", "POST"])
def acknowledge(request: HttpRequest, broker_id: int, key: str = "", group: str = "") -> HttpResponse:
    """Acknowledge a problem or a group. GET shows a dialog to add a comment or withdraw an acknowledgment."""
    problems = _get_requested_problems(request, broker_id, key, group)
    form = AcknowledgeForm(request.POST if request.method == "POST" else None)
    if form.is_valid() and group:
        problems = _select_seen_problems(request, problems, form.cleaned_data["until"])
    if not problems:
        messages.info(request, _GONE)
    elif not form.is_valid():
        return _render_dialog(request, "problems/acknowledge.html", form, problems)
    else:
        comment = form.cleaned_data["comment"]
        # A click without a comment must not replace a colleague's acknowledgment and comment.
        problems = [problem for problem in problems if comment or problem.status is not ProblemStatus.ACKNOWLEDGED]
        if not problems:
            messages.info(request, "This problem is already acknowledged.")
            return _redirect_back(request, broker_id)
        try:
            acting.acknowledge_problems(get_request_actor(request), problems, comment, form.cleaned_data["severity"])
        except ActionRefusedError as error:
            messages.info(request, str(error))
    return _redirect_back(request, broker_id)


@require_POST
def unacknowledge(request: HttpRequest, broker_id: int, key: str = "", group: str = "") -> HttpResponse:
    if problems := _get_requested_problems(request, broker_id, key, group):
        acting.unacknowledge_problems(get_request_actor(request), problems)
    else:
        messages.info(request, _GONE)
    return _redirect_back(request, broker_id)


@require_http_methods(["GET", "POST"])
def silence(request: HttpRequest, broker_id: int, key: str = "", group: str = "") -> HttpResponse:
    """Silence a problem or a group: for a time, every week, or until it gets worse."""
    problems = _get_requested_problems(request, broker_id, key, group)
    seen = AcknowledgeForm(request.POST)
    is_until_worse = request.POST.get("period") == UNTIL_WORSE
    if seen.is_valid() and request.POST.get("scope") == acting.SilenceScope.PROBLEM and not is_until_worse:
        worst = RANKS[seen.cleaned_data["severity"] or Severity.CRITICAL]
        problems = _select_seen_problems(request, problems, seen.cleaned_data["until"])
        problems = [problem for problem in problems if RANKS[problem.severity] >= worst]
    if not problems or problems[0].status is ProblemStatus.RESOLVED:
        messages.info(request, "This problem is already resolved." if problems else _GONE)
        return _redirect_back(request, broker_id)
    rights = get_request_rights(request)
    data = request.POST if request.method == "POST" else None
    lead = find_problem_to_expect(problems)
    worse = ExpectForm(rights, lead, data if is_until_worse else None) if lead else None
    form = SilenceProblemForm(problems, data, can_get_worse=worse is not None)
    if worse and (worse.finding.verdict or request.GET.get("period") == UNTIL_WORSE):
        form.initial["period"] = UNTIL_WORSE
    chosen = worse if worse and is_until_worse else form
    if form.is_valid() and chosen.is_valid() and chosen.save(get_request_actor(request)):
        messages.success(request, _describe_saved_silence(form))
        return _redirect_back(request, broker_id)
    vhost = problems[0].fault.vhost
    around = list_open_problems(rights, broker_id, vhost, clock.now_ms(), live=True)
    open_problems = around.select(recommendations=False).active
    scopes = acting.list_silence_scopes(problems)
    if not rights.has_role(Role.OPERATOR, broker_id, vhost or None):
        scopes = [scope for scope in scopes if scope is not acting.SilenceScope.VHOST]
    response = _render_dialog(
        request,
        "problems/silence.html",
        form,
        problems,
        worse=worse,
        scopes=scopes,
        open_count=sum(not vhost or problem.fault.vhost == vhost for problem in open_problems),
    )
    if chosen.errors:
        response.status_code = HTTPStatus.UNPROCESSABLE_ENTITY
    return response


@require_safe
def expect(_request: HttpRequest, broker_id: int, key: str) -> HttpResponse:
    """Open the dialog with "Until it gets worse" selected. Notifications link to this URL."""
    return redirect(reverse("pages:problem_silence", args=[broker_id, key], query={"period": UNTIL_WORSE}))


def _describe_saved_silence(form: SilenceProblemForm) -> str:
    if form.weekly:
        return f"Silenced every week: {form.weekly}."
    if form.ends_ms:
        return f"Silenced until {formats.format_time_of_day(form.ends_ms)}."
    return "Silenced until it gets worse."


def _select_seen_problems(request: HttpRequest, problems: Sequence[Problem], until_ms: int | None) -> Sequence[Problem]:
    """Leave out the problems that began after the page or dialog was shown."""
    # A problem is listed before its start is recorded, so start times matter only if the group has changed.
    if not until_ms or request.POST.get("members") == hash_members(problems):
        return problems
    # Loss is often detected well after it began, so its start doesn't prove that the user saw it.
    is_mixed = not all(map(is_loss, problems))
    return [one for one in problems if (one.since_ms or math.inf) <= until_ms and not (is_mixed and is_loss(one))]


def _get_requested_problems(request: HttpRequest, broker_id: int, key: str, group: str) -> Sequence[Problem]:
    """Return the problem identified by `key`, or the problems in `group` that match the URL's filters."""
    rights = get_request_rights(request)
    broker = get_broker_or_404(rights, broker_id)
    problems: Sequence[Problem]
    if key:
        problems = [get_problem_or_404(rights, broker_id, key)]
    else:
        filters = Filters.from_query_params(request.GET.dict() | {"group": group})
        found = list_open_problems(rights, broker_id, request.GET.get("vhost"), clock.now_ms())
        problems = filters.filter_problems(found.all if filters.status else found.active)
        problems = filter_by_owner(problems, filters.owner, get_user_team_ids(rights.user_id))
        # An incident can span vhosts. If the user may operate on none of them, the action refuses the request.
        if operable := select_operable_problems(rights, problems):
            if (skipped := len(problems) - len(operable)) and request.method == "POST":
                messages.info(request, f"Skipped {format_quantity(skipped, 'problem')} outside your operator role.")
            problems = operable
    if problems and request.method == "GET":
        require_role(rights, Role.OPERATOR, broker, problems[0].fault.vhost, problems[0].fault.queue)
    return problems


def _render_dialog(
    request: HttpRequest,
    template: str,
    form: AcknowledgeForm | SilenceProblemForm,
    problems: Sequence[Problem],
    **context: object,
) -> HttpResponse:
    first = problems[0]
    # A single row's title can be more specific than the problem's, such as "No consumers, full in 5 min".
    title = first.title if problems[1:] else build_single_row(get_request_rights(request), first, clock.now_ms()).title
    context |= {
        "form": form,
        "problem": first,
        "problem_title": title,
        "common_vhost": first.fault.vhost if len({problem.fault.vhost for problem in problems}) == 1 else "",
        "is_queue_incident": is_queue_incident(problems),
        "count": len(problems),
        "members": hash_members(problems),
        "now_ms": clock.now_ms(),
        "base_url": request.path.rpartition("/")[0],
        "back": _get_back_url(request, first.broker.pk),
    }
    return render(request, template, context, status=HTTPStatus.UNPROCESSABLE_ENTITY if form.errors else HTTPStatus.OK)


def _get_back_url(request: HttpRequest, broker_id: int) -> str:
    back = get_dialog_parent_url(request) or sanitize_local_path(request.POST.get("back", ""))
    return back or reverse("pages:broker_problems", args=[broker_id])


def _redirect_back(request: HttpRequest, broker_id: int) -> HttpResponse:
    return redirect(_get_back_url(request, broker_id))


urlpatterns: list[URLPattern] = [
    path(f"brokers/<id:broker_id>/problems/{target}/{view.__name__}", view, name=f"problem_{prefix}{view.__name__}")
    for prefix, target in (("", "<slug:key>"), ("group_", "groups/<slug:group>"))
    for view in (acknowledge, unacknowledge, silence)
]
urlpatterns.append(path("brokers/<id:broker_id>/problems/<slug:key>/expect", expect, name="problem_expect"))
