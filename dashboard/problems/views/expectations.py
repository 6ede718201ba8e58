"""The view that sets a queue's work pattern."""

from http import HTTPStatus

from django.http import Http404, HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path, reverse
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_http_methods

from brokers.core import clock
from brokers.core.nul_characters import replace_nul_characters
from brokers.core.text.queue_links import build_queue_url
from brokers.teams.models import QueueProfile
from dashboard.accounts.audit import get_request_actor
from dashboard.accounts.guards import get_broker_or_404, require_role
from dashboard.accounts.rights import Role, get_request_rights
from dashboard.common.queues.visible_queue import find_queue
from dashboard.core.in_place import get_dialog_parent_url
from dashboard.problems.actions import expectations as acting
from dashboard.problems.expectation_forms import UNUSED, WorkPatternForm
from dashboard.problems.queries import expectations as queries


@require_http_methods(["GET", "HEAD", "POST"])
def expect_work_pattern(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Set a queue's work pattern, whether or not the queue has a problem."""
    rights = get_request_rights(request)
    broker = get_broker_or_404(rights, broker_id)
    vhost = replace_nul_characters(request.GET.get("vhost", ""))
    name = replace_nul_characters(request.GET.get("name", ""))
    require_role(rights, Role.OPERATOR, broker, vhost, name)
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
    own_url = build_queue_url(broker_id, vhost, name) if queue else reverse("pages:alert_silences")
    back = get_dialog_parent_url(request) or own_url
    if form.is_valid():
        actor = get_request_actor(request)
        if form.cleaned_data["work_pattern"] != UNUSED:
            form.save_work_pattern(actor, broker, vhost, name)
            return redirect(back)
        if queue is not None and not queue.get_metric("consumers") > 0:
            acting.mark_as_unused(actor, broker, queue, form.cleaned_data["reason"])
            return redirect(back)
        form.add_errors({"work_pattern": "Only an existing queue without consumers can be unused."})
    context = {"form": form, "broker": broker, "vhost": vhost, "facts": [("Queue", name)], "back": back}
    status = HTTPStatus.UNPROCESSABLE_ENTITY if form.errors else HTTPStatus.OK
    return render(request, "problems/work_pattern.html", context, status=status)


urlpatterns: list[URLPattern] = [
    path("brokers/<id:broker_id>/queue/expect", expect_work_pattern, name="queue_expect"),
]
