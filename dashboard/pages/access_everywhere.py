"""The page at /access: who may do what, over all brokers and vhosts."""

from __future__ import annotations

from django.http import HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path, reverse
from django.urls.resolvers import URLPattern
from django.utils import timezone
from django.views.decorators.cache import never_cache
from django.views.decorators.http import require_POST, require_safe

from dashboard.accounts.guards import RefusedError
from dashboard.accounts.rights import rights_for
from dashboard.charts.table import csv_line
from dashboard.forms.access import AllBrokersCheckForm
from dashboard.ids import id_of
from dashboard.pages.responses import CSV, download, local_path
from dashboard.queries.access import permission_cache
from dashboard.queries.access.all_brokers import OBJECT_OPERATIONS, brokers_seen, everywhere, table


@never_cache
@require_safe
def access_everywhere(request: HttpRequest) -> HttpResponse:
    """List the brokers, and answer the check in `user`, `operation`, `name` and `vhost`. `format=csv` exports it."""
    rights = rights_for(request)
    brokers = brokers_seen(rights)
    if not brokers:
        raise RefusedError("Viewing permissions requires the operator role on at least one broker.")
    params = request.GET.dict()
    matches = everywhere(rights, params) if {"user", "operation", "name"} & params.keys() else None
    if matches is not None and not matches.problem and params.get("format") == "csv":
        # Without a byte-order mark Excel garbles `größe`.
        lines = ["\ufeff", *map(csv_line, table(matches))]
        return download(lines, CSV, f"access-{timezone.now():%Y%m%dT%H%M%SZ}.csv")
    verb = OBJECT_OPERATIONS.get(params.get("operation", ""), "")
    form = AllBrokersCheckForm(initial=params)
    context = {"brokers": brokers, "asked": params, "form": form, "verb": verb, "found": matches}
    return render(request, "access/everywhere.html", context)


@require_POST
def read_now(request: HttpRequest) -> HttpResponse:
    """Clear the cached permissions of `broker`, or of all brokers that the member sees."""
    broker_id = id_of(request.POST.get("broker", "")) if request.POST.get("broker") else None
    for broker in brokers_seen(rights_for(request)):
        if broker_id in {None, broker.pk}:
            permission_cache.forget(broker.pk)
    return redirect(local_path(request.POST.get("back", "")) or reverse("pages:access_everywhere"))


urlpatterns: list[URLPattern] = [
    path("access", access_everywhere, name="access_everywhere"),
    path("access/read", read_now, name="access_read"),
]
