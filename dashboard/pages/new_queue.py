"""Declaring a queue, with a preview of the policies that will apply."""

from __future__ import annotations

from http import HTTPStatus

from django.http import HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.cache import never_cache
from django.views.decorators.http import require_http_methods

from brokers import leases
from brokers.rabbitmq.operations.arguments import TYPES
from brokers.rabbitmq.operations.operation import InvalidValuesError
from brokers.rabbitmq.operations.table import OPERATIONS
from dashboard.accounts.audit import ActRefusedError, by_request
from dashboard.accounts.guards import broker_or_404, check_vhost
from dashboard.accounts.rights import rights_for
from dashboard.acting import operations as acting
from dashboard.forms.new_queue import NewQueueForm
from dashboard.pages.operations import tell_done
from dashboard.queries.figures.facts import facts_of
from dashboard.queries.operations.new_queue import preview
from dashboard.queries.operations.places import vhosts_of
from dashboard.queries.queues.addresses import queue_url, queues_url

_DECLARE = OPERATIONS["queue.declare"]


@never_cache
@require_http_methods(["GET", "POST"])
def new_queue(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Show the form, filled from the URL. Declare the queue when the form is posted."""
    rights = rights_for(request)
    broker = broker_or_404(rights, broker_id)
    vhosts = vhosts_of(rights, broker.pk, _DECLARE)
    [facts] = facts_of(rights, leases.now_ms(), [broker.pk])
    form = NewQueueForm((request.POST or request.GET).dict(), vhosts, facts.version)
    is_valid = form.is_valid()
    vhost, name = form.cleaned_data.get("vhost", ""), form.cleaned_data.get("name", "")
    if request.method == "POST" and is_valid:
        check_vhost(rights, broker, vhost)
        values = {"vhost": vhost, "name": name, "arguments": form.arguments}
        try:
            done = acting.run(by_request(request), broker, _DECLARE, values)
        except InvalidValuesError as error:
            form.add_problems(error.errors)
        except ActRefusedError as error:
            form.add_error(None, str(error))
        else:
            tell_done(request, broker, done)
            return redirect(queue_url(broker.pk, vhost, name))
    context = {
        "broker": broker,
        "vhosts": vhosts,
        "form": form,
        "types": TYPES,
        "new": preview(broker, vhost, name, form.arguments, facts.version) if name and vhost in vhosts else None,
        "cancel_url": queues_url(broker.pk, vhost=request.GET.get("vhost", "")),
    }
    status = HTTPStatus.UNPROCESSABLE_ENTITY if request.method == "POST" else HTTPStatus.OK
    return render(request, "operations/new_queue.html", context, status=status)


urlpatterns: list[URLPattern] = [path("brokers/<id:broker_id>/queues/new", new_queue, name="new_queue")]
