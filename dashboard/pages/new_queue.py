"""The page at /brokers/<id>/queues/new: declaring a queue, with what one would get beside it."""

from __future__ import annotations

from http import HTTPStatus
from itertools import groupby

from django.http import HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.cache import never_cache
from django.views.decorators.http import require_http_methods

from brokers import leases
from brokers.rabbitmq.operations.arguments import CLASSIC, QUORUM, TYPES, arguments_for, read_arguments
from brokers.rabbitmq.operations.operation import InvalidValuesError
from brokers.rabbitmq.operations.table import OPERATIONS
from dashboard.accounts.audit import ActRefusedError, by_request
from dashboard.accounts.guards import broker_or_404, check_vhost
from dashboard.accounts.rights import rights_for
from dashboard.acting import operations as acting
from dashboard.pages.operations import tell_done
from dashboard.queries.figures.facts import facts_of
from dashboard.queries.operations.new_queue import preview
from dashboard.queries.operations.places import vhosts_of
from dashboard.queries.queues.addresses import queue_url, queues_url

_DECLARE = OPERATIONS["queue.declare"]


@never_cache
@require_http_methods(["GET", "POST"])
def new_queue(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Show the form, filled from the address; declare the queue when it is sent."""
    rights = rights_for(request)
    broker = broker_or_404(rights, broker_id)
    vhosts = vhosts_of(rights, broker.pk, _DECLARE)
    params = (request.POST or request.GET).dict()
    vhost, name = params.get("vhost") or next(iter(vhosts), ""), params.get("name", "")
    kind = params.get("type", QUORUM) if params.get("type", QUORUM) in TYPES else CLASSIC
    [facts] = facts_of(rights, leases.now_ms(), [broker.pk])
    arguments, errors = read_arguments(params, kind, facts.version)
    problem = ""
    if request.method == "POST" and not errors:
        check_vhost(rights, broker, vhost)
        values = {"vhost": vhost, "name": name, "arguments": arguments}
        try:
            if not name:
                raise InvalidValuesError({"name": "Enter a name."})
            done = acting.run(by_request(request), broker, _DECLARE, values)
        except InvalidValuesError as error:
            errors = error.errors
        except ActRefusedError as error:
            problem = str(error)
        else:
            tell_done(request, broker, done)
            return redirect(queue_url(broker.pk, vhost, name))
    fields = [(spec, params.get(spec.name, ""), errors.get(spec.name, "")) for spec in arguments_for(facts.version)]
    context = {
        "broker": broker,
        "vhosts": vhosts,
        "vhost": vhost,
        "name": name,
        "kind": kind,
        "types": TYPES,
        "groups": [(group, list(some)) for group, some in groupby(fields, key=lambda field: field[0].group)],
        "errors": errors,
        "problem": problem,
        "new": preview(broker, vhost if vhost in vhosts else "", name, arguments, facts.version),
        "version": facts.version,
        "queues_url": queues_url(broker.pk),
    }
    status = HTTPStatus.UNPROCESSABLE_ENTITY if request.method == "POST" else HTTPStatus.OK
    return render(request, "operations/new_queue.html", context, status=status)


urlpatterns: list[URLPattern] = [path("brokers/<id:broker_id>/queues/new", new_queue, name="new_queue")]
