"""The dialog in which a user names the protocol of a queue's consumers."""

from http import HTTPStatus

from django.contrib import messages
from django.http import HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path, reverse
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_http_methods

from brokers.messages.models import load_queue_protocol
from brokers.rabbitmq.amqp10.switching import Protocol
from dashboard.accounts.audit import get_request_actor
from dashboard.accounts.guards import require_permission
from dashboard.accounts.rights import Permission
from dashboard.messages.actions.queue_protocol import set_queue_protocol
from dashboard.messages.views.scans import get_queue_or_404


@require_http_methods(["GET", "POST"])
def queue_protocol_dialog(request: HttpRequest, broker_id: int) -> HttpResponse:
    queue, broker = get_queue_or_404(request, broker_id)
    actor = get_request_actor(request)
    back_url = reverse("pages:messages", args=[broker_id], query={"vhost": queue.vhost, "name": queue.name})
    protocol = request.POST.get("protocol")
    if protocol is not None and protocol in {"", *Protocol}:
        accepts = "accept_differences" in request.POST
        set_queue_protocol(actor, broker, queue.vhost, queue.name, protocol, accepts_differences=accepts)
        messages.success(request, "Saved. Peek again before you select messages.")
        return redirect(back_url)
    require_permission(actor.rights, Permission.REPLAY, broker, queue.vhost, queue.name)
    context = {
        "broker": broker,
        "queue": queue,
        "facts": [("Queue", queue.name)],
        "saved": load_queue_protocol(broker_id, queue.vhost, queue.name),
        "protocols": [one.value for one in Protocol],
        "back_url": back_url,
    }
    status = HTTPStatus.UNPROCESSABLE_ENTITY if request.method == "POST" else HTTPStatus.OK
    return render(request, "messages/queue_protocol.html", context, status=status)


urlpatterns: list[URLPattern] = [
    path("brokers/<id:broker_id>/queue/protocol", queue_protocol_dialog, name="queue_protocol"),
]
