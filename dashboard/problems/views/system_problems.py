"""The view that acknowledges a system problem, or removes the acknowledgment."""

from django.contrib import messages
from django.http import HttpRequest, HttpResponse
from django.shortcuts import redirect
from django.urls import path, reverse
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_POST

from dashboard.accounts.audit import ActionRefusedError, get_request_actor
from dashboard.accounts.rights import get_request_rights
from dashboard.core.responses import sanitize_local_path
from dashboard.problems.actions.system_problems import acknowledge_system_problem, unacknowledge_system_problem
from dashboard.problems.api.system_problems import get_system_problem_or_404


@require_POST
def acknowledge(request: HttpRequest, problem_id: int) -> HttpResponse:
    problem = get_system_problem_or_404(get_request_rights(request), problem_id)
    try:
        if "remove" in request.POST:
            unacknowledge_system_problem(get_request_actor(request), problem)
        elif problem.acknowledged_ms:
            messages.info(request, "This problem is already acknowledged.")
        else:
            acknowledge_system_problem(get_request_actor(request), problem)
    except ActionRefusedError as error:
        messages.info(request, str(error))
    return redirect(sanitize_local_path(request.POST.get("back", "")) or reverse("pages:brokers", fragment="status"))


urlpatterns: list[URLPattern] = [
    path("problems/system/<id:problem_id>/acknowledge", acknowledge, name="system_problem_acknowledge"),
]
