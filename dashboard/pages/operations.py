"""Operations on a broker: a form for each entry of the table, and undoing."""

from __future__ import annotations

from collections.abc import Mapping
from http import HTTPStatus
from urllib.parse import urlsplit

from django.contrib import messages
from django.http import Http404, HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path, reverse
from django.urls.resolvers import URLPattern
from django.utils.http import url_has_allowed_host_and_scheme
from django.views.decorators.cache import never_cache
from django.views.decorators.http import require_http_methods, require_POST, require_safe

from brokers import leases
from brokers.rabbitmq.operations.operation import InvalidValuesError
from brokers.rabbitmq.operations.table import OPERATIONS
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActRefusedError, by_request
from dashboard.accounts.guards import broker_or_404, check_vhost
from dashboard.accounts.operation_rights import may
from dashboard.accounts.rights import rights_for
from dashboard.acting import operations as acting
from dashboard.acting.operation_form import entered_values, fields_shown
from dashboard.pages.responses import local_path
from dashboard.queries.figures.facts import facts_of
from dashboard.queries.operations.current_values import current_values
from dashboard.queries.operations.losses import losses
from dashboard.queries.operations.places import page_of, vhosts_of

# These have a preview there.
_UNDER_ACCESS = frozenset({"user", "permission", "topic_permission"})


@never_cache
@require_http_methods(["GET", "POST"])
def operation_page(request: HttpRequest, broker_id: int, name: str) -> HttpResponse:
    """Show the form of an operation, filled from the address; say what is lost by it; do it when it is sent."""
    rights = rights_for(request)
    broker = broker_or_404(rights, broker_id)
    operation = OPERATIONS.get(name)
    if operation is None:
        raise Http404("There is no such operation.")
    vhost = (request.POST or request.GET).get("vhost", "")
    if vhost:
        check_vhost(rights, broker, vhost)
    back = local_path((request.POST or request.GET).get("back", ""))
    errors: dict[str, str] = {}
    problem = ""
    if request.method == "POST":
        try:
            values = entered_values(operation, request.POST)
            if operation.loses_messages and request.POST.get("typed") != values["name"]:
                raise ActRefusedError(f"The name that was typed is not {values['name']}. Nothing was changed.")
            done = acting.run(by_request(request), broker, operation, values)
        except InvalidValuesError as error:
            errors = error.errors
        except ActRefusedError as error:
            problem = str(error)
        else:
            tell_done(request, broker, done)
            return redirect(back or page_of(broker.pk, operation, values, done=True))
    vhosts = vhosts_of(rights, broker.pk, operation)
    params: Mapping[str, str] = request.POST or request.GET
    if request.method == "GET" and vhost and may(rights, operation, broker_id, vhost):
        params = {**params.dict(), **current_values(broker, operation, params.dict())}  # type: ignore[attr-defined]
    [facts] = facts_of(rights, leases.now_ms(), [broker.pk])
    # The name of a new vhost is in no list.
    choices = {"vhost": [] if operation.name == "vhost.set" else vhosts, "node": [node.name for node in facts.nodes]}
    context = {
        "broker": broker,
        "operation": operation,
        "fields": fields_shown(operation, params, errors, choices, posted=request.method == "POST"),
        "problem": problem or errors.get(""),
        "losses": losses(broker, operation, params)
        if operation.deletes and may(rights, operation, broker_id, vhost)
        else (),
        "may": may(rights, operation, broker_id, vhost) or bool(vhosts and not vhost),
        # The name of a replica is that of its queue: "Delete orders?" would mislead.
        "subject": params.get("name", "") if operation.kind != "replica" else "",
        "back": back,
        "leave": back or page_of(broker.pk, operation, params, done=False),
    }
    status = HTTPStatus.UNPROCESSABLE_ENTITY if errors or problem else HTTPStatus.OK
    return render(request, "operations/form.html", context, status=status)


@never_cache
@require_safe
def operations_page(request: HttpRequest, broker_id: int) -> HttpResponse:
    """List what can be added to a broker or set there. What deletes or closes a thing is on the page of that thing."""
    rights = rights_for(request)
    broker = broker_or_404(rights, broker_id)
    [facts] = facts_of(rights, leases.now_ms(), [broker.pk])
    offered = [
        operation
        for operation in OPERATIONS.values()
        if not operation.deletes
        and operation.kind not in _UNDER_ACCESS
        and operation.is_in(facts.version)
        and vhosts_of(rights, broker.pk, operation)
    ]
    return render(request, "operations/index.html", {"broker": broker, "offered": offered})


@require_POST
def undo(request: HttpRequest, broker_id: int, entry_id: int) -> HttpResponse:
    """Undo an operation, and show the page again on which that was asked for."""
    broker = broker_or_404(rights_for(request), broker_id)
    try:
        tell_done(request, broker, acting.undo(by_request(request), broker, entry_id))
    except ActRefusedError as error:
        messages.warning(request, str(error))
    came = request.headers.get("Referer", "")
    here = url_has_allowed_host_and_scheme(came, {request.get_host()}, require_https=request.is_secure())
    parts = urlsplit(came)
    return redirect(f"{parts.path}?{parts.query}" if here else reverse("pages:broker", args=[broker_id]))


def tell_done(request: HttpRequest, broker: Broker, done: acting.OperationResult) -> None:
    """Say on the next page what was done, with a button that undoes it."""
    messages.success(request, done.sentence, extra_tags=undo_url(broker, done))


def undo_url(broker: Broker, done: acting.OperationResult) -> str:
    """Return where an operation is undone, empty where it can't be."""
    return reverse("pages:operation_undo", args=[broker.pk, done.entry_id]) if done.undoable else ""


urlpatterns: list[URLPattern] = [
    path("brokers/<id:broker_id>/operations", operations_page, name="operations"),
    path("brokers/<id:broker_id>/operations/<id:entry_id>/undo", undo, name="operation_undo"),
    path("brokers/<id:broker_id>/operations/<str:name>", operation_page, name="operation"),
]
