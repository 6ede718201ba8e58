"""The page at /brokers/<id>/definitions: exporting, comparing, and importing after the differences were seen."""

from __future__ import annotations

import json
from http import HTTPStatus
from typing import Any

from django.http import Http404, HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path, reverse
from django.urls.resolvers import URLPattern
from django.utils.http import urlencode
from django.views.decorators.cache import never_cache
from django.views.decorators.http import require_http_methods, require_safe

from brokers.rabbitmq.operations.definitions import Comparison, Difference, compare
from brokers.rabbitmq.operations.table import OPERATIONS
from brokers.registry.credentials import SealedError
from brokers.registry.models import Broker
from brokers.topology import definition_copies
from brokers.topology.models import DefinitionsCopy
from dashboard.accounts.audit import ActRefusedError, by_request
from dashboard.accounts.guards import broker_or_404, require
from dashboard.accounts.rights import Rights, Role, rights_for
from dashboard.acting import operations as acting
from dashboard.pages.operations import tell_done
from dashboard.pages.responses import download
from dashboard.queries.operations.places import vhosts_of

# A file of 10,000 queues has some 3 MB.
_MOST_BYTES = 20_000_000
_FILE, _COPY, _BROKER = "file", "copy", "broker"


@never_cache
@require_http_methods(["GET", "POST"])
def definitions(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Show how a file, a copy or another broker differs from `vhost`; with `import`, make what is ticked.

    An empty `vhost` is the whole broker with its users.
    """
    rights = rights_for(request)
    broker = broker_or_404(rights, broker_id)
    vhosts = vhosts_of(rights, broker.pk, OPERATIONS["queue.declare"])
    manages_broker = rights.may(Role.ADMINISTRATOR, broker.pk)
    params = request.POST or request.GET
    vhost = params.get("vhost", "" if manages_broker else next(iter(vhosts), ""))
    comparison: Comparison | None = None
    text = problem = beside = ""
    if request.method == "POST":
        require(rights, Role.ADMINISTRATOR, broker, vhost)
        here = f"{reverse('pages:definitions', args=[broker.pk])}?{urlencode({'vhost': vhost})}"
        try:
            if "copy" in request.POST:
                require(rights, Role.ADMINISTRATOR, broker)
                definition_copies.keep(broker, acting.definitions_of(by_request(request), broker, ""))
                return redirect(here)
            text, other, beside = _source(request, rights, broker, vhost)
            if beside:
                comparison = compare(other, _read(beside, "The second file"), vhost or None)
            else:
                current = acting.definitions_of(by_request(request), broker, vhost)
                if not manages_broker:
                    other = {name: value for name, value in other.items() if name != "parameters"}
                comparison = compare(_without_own(broker, other), _without_own(broker, current), vhost or None)
            if "import" in request.POST and not beside:
                ticked = set(request.POST.getlist("tick"))
                steps = [entry.step for entry in comparison.differing if entry.step is not None and entry.key in ticked]
                tell_done(
                    request,
                    broker,
                    acting.run_steps(by_request(request), broker, "definitions.import", vhost, steps),
                )
                return redirect(here)
        except (ActRefusedError, SealedError) as error:
            problem = str(error)
    context = {
        "broker": broker,
        "vhosts": vhosts,
        "vhost": vhost,
        "whole": manages_broker,
        "source": params.get("source", _FILE),
        "others": [
            row
            for row in Broker.objects.order_by("name")
            if row.pk != broker.pk and rights.may(Role.ADMINISTRATOR, row.pk)
        ],
        "copies": DefinitionsCopy.objects.filter(broker=broker).order_by("-made_ms", "-pk").defer("sealed")
        if manages_broker
        else (),
        "found": comparison,
        "sections": _sections(comparison, files=bool(beside)) if comparison else (),
        "files": bool(beside),
        "text": text if comparison else "",
        "problem": problem,
    }
    status = HTTPStatus.UNPROCESSABLE_ENTITY if problem else HTTPStatus.OK
    return render(request, "operations/definitions.html", context, status=status)


def _sections(comparison: Comparison, *, files: bool) -> list[tuple[Difference, str, str, list[Any]]]:
    """Return the differences by what an import does with them."""
    where = "in the second file" if files else "on the broker"
    words = (
        (Difference.CONFLICT, "Conflicts", "RabbitMQ keeps its own definition. Delete the queue or exchange first."),
        (Difference.NEW, "New", f"Not {where}"),
        (Difference.CHANGED, "Changed", f"Different {where}"),
        (Difference.ONLY_THERE, f"Only {where}", "An import leaves these alone. Tick one to delete it."),
    )
    return [(kind, title, "" if files else says, comparison.of(kind)) for kind, title, says in words]


def _without_own(broker: Broker, document: dict[str, Any]) -> dict[str, Any]:
    """Leave out the users as whom Warren signs in: a file must not lock it out."""
    own = {broker.username, broker.acting_username}
    users = [user for user in document.get("users") or () if not (isinstance(user, dict) and user.get("name") in own)]
    return {**document, "users": users}


@never_cache
@require_safe
def export(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Send the definitions of a vhost as a file, or those of the whole broker with its users."""
    vhost = request.GET.get("vhost", "")
    broker = broker_or_404(rights_for(request), broker_id)
    try:
        document = acting.definitions_of(by_request(request), broker, vhost)
    except ActRefusedError as error:
        return HttpResponse(str(error), status=HTTPStatus.BAD_GATEWAY, content_type="text/plain; charset=utf-8")
    return download(json.dumps(document, indent=2, ensure_ascii=False), "application/json", "definitions.json")


def _source(request: HttpRequest, rights: Rights, broker: Broker, vhost: str) -> tuple[str, dict[str, Any], str]:
    """Return the text of a file, the definitions to compare, and the text of a second file.

    Raises ActRefusedError, SealedError, RefusedError (403) and Http404.
    """
    kind, _, number = request.POST.get("source", _FILE).partition(":")
    if kind == _FILE:
        text = _text(request, "file") or request.POST.get("text", "")
        return text, _read(text, "This"), _text(request, "second")
    if not number.isascii() or not number.isdecimal():
        raise Http404("There is nothing to compare with.")
    if kind == _BROKER:
        other = broker_or_404(rights, int(number[:18]))
        return "", acting.definitions_of(by_request(request), other, vhost), ""
    require(rights, Role.ADMINISTRATOR, broker)
    copy = DefinitionsCopy.objects.filter(broker=broker, pk=int(number[:18])).first()
    if copy is None:
        raise Http404("There is no such copy any more.")
    return "", definition_copies.opened(copy), ""


def _text(request: HttpRequest, name: str) -> str:
    """Return a file that was chosen, empty for none. Raises ActRefusedError."""
    file = request.FILES.get(name)
    if file is None:
        return ""
    if (file.size or 0) > _MOST_BYTES:
        raise ActRefusedError(f"The file is larger than {_MOST_BYTES // 1_000_000} MB.")
    return bytes(file.read()).decode("utf-8", "replace")


def _read(text: str, which: str) -> dict[str, Any]:
    try:
        document: Any = json.loads(text)
    except (ValueError, RecursionError):
        document = None
    if not isinstance(document, dict):
        raise ActRefusedError(f"{which} is no definitions file. Choose one that RabbitMQ or Warren exported.")
    return document


urlpatterns: list[URLPattern] = [
    path("brokers/<id:broker_id>/definitions", definitions, name="definitions"),
    path("brokers/<id:broker_id>/definitions/export", export, name="definitions_export"),
]
