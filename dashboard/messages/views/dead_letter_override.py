"""The dialog that marks a queue as a dead-letter queue or as an ordinary queue."""

from http import HTTPStatus

from django.contrib import messages
from django.http import Http404, HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_http_methods

from brokers.core import clock
from brokers.core.text.queue_links import build_queue_url
from dashboard.accounts.audit import get_request_actor
from dashboard.accounts.guards import get_broker_or_404, require_role
from dashboard.accounts.rights import Role, get_request_rights
from dashboard.common.queues.visible_queue import find_queue
from dashboard.messages.actions.dead_letter_override import override_dead_letter_queue_detection

_CHOICES = {"auto": None, "yes": True, "no": False}


@require_http_methods(["GET", "POST"])
def dead_letter_override_dialog(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Show whether Warren considers a queue a dead-letter queue, and let the user override that."""
    rights = get_request_rights(request)
    broker = get_broker_or_404(rights, broker_id)
    queue = find_queue(rights, broker_id, request.GET.get("vhost", ""), request.GET.get("name", ""), clock.now_ms())
    if queue is None:
        raise Http404("This queue does not exist, or you don't have access to it.")
    back_url, choice = build_queue_url(broker_id, queue.vhost, queue.name), request.POST.get("dead_letter_queue")
    if choice in _CHOICES:
        result = override_dead_letter_queue_detection(
            get_request_actor(request), broker, queue.vhost, queue.name, _CHOICES[choice]
        )
        messages.success(request, result)
        return redirect(back_url)
    require_role(rights, Role.OPERATOR, broker, queue.vhost)
    context = {
        "broker": broker,
        "queue": queue,
        "detected": queue.detail.with_dead_letter_override(None),
        "back_url": back_url,
    }
    status = HTTPStatus.UNPROCESSABLE_ENTITY if request.method == "POST" else HTTPStatus.OK
    return render(request, "messages/replays/dead_letter_override.html", context, status=status)


urlpatterns: list[URLPattern] = [
    path(
        "brokers/<id:broker_id>/queue/dead-letter-detection", dead_letter_override_dialog, name="dead_letter_override"
    ),
]
