"""The form for declaring a queue, with a preview of the policies that will apply to it."""

from http import HTTPStatus

from django.http import HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_http_methods

from brokers.core import clock
from brokers.core.text.queue_links import build_queue_list_url, build_queue_url
from brokers.rabbitmq.operations.arguments import TYPES
from brokers.rabbitmq.operations.operation import InvalidValuesError
from brokers.rabbitmq.operations.table import OPERATIONS
from dashboard.accounts.audit import ActionRefusedError, get_request_actor
from dashboard.accounts.guards import get_broker_or_404, require_vhost_access
from dashboard.accounts.rights import get_request_rights
from dashboard.common.confirmations.contract import NO_CONSENT
from dashboard.common.metrics.facts import list_broker_states
from dashboard.operations.actions import operations as acting
from dashboard.operations.queries.navigation import list_allowed_vhosts
from dashboard.operations.views.operations import flash_operation_result
from dashboard.queues.forms import NewQueueForm
from dashboard.queues.queries.new_queue import preview_new_queue

_DECLARE = OPERATIONS["queue.declare"]


@require_http_methods(["GET", "POST"])
def new_queue(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Show the form for a new queue, prefilled from the query string, and declare the queue on POST."""
    rights = get_request_rights(request)
    broker = get_broker_or_404(rights, broker_id)
    vhosts = list_allowed_vhosts(rights, broker.pk, _DECLARE)
    [facts] = list_broker_states(rights, clock.now_ms(), [broker.pk])
    form = NewQueueForm((request.POST or request.GET).dict(), vhosts, facts.version)
    is_valid = form.is_valid()
    vhost, name = form.cleaned_data.get("vhost", ""), form.cleaned_data.get("name", "")
    if request.method == "POST" and is_valid:
        require_vhost_access(rights, broker, vhost)
        values = {"vhost": vhost, "name": name, "arguments": form.arguments}
        try:
            done = acting.run(get_request_actor(request), broker, _DECLARE, values, NO_CONSENT)
        except InvalidValuesError as error:
            form.add_errors(error.errors)
        except ActionRefusedError as error:
            form.add_error(None, str(error))
        else:
            flash_operation_result(request, broker, done)
            return redirect(build_queue_url(broker.pk, vhost, name))
    context = {
        "broker": broker,
        "vhosts": vhosts,
        "form": form,
        "types": TYPES,
        "new": preview_new_queue(broker, vhost, name, form.arguments, facts.version)
        if name and vhost in vhosts
        else None,
        "cancel_url": build_queue_list_url(broker.pk, vhost=request.GET.get("vhost", "")),
    }
    status = HTTPStatus.UNPROCESSABLE_ENTITY if request.method == "POST" else HTTPStatus.OK
    return render(request, "queues/new.html", context, status=status)


urlpatterns: list[URLPattern] = [path("brokers/<id:broker_id>/queues/new", new_queue, name="new_queue")]
