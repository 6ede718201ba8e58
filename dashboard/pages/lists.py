"""The pages of lists, over all brokers and of one: `/queues` and `/brokers/<id>/queues`, and so on for each list."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from django.core.exceptions import PermissionDenied
from django.http import HttpRequest, HttpResponse
from django.shortcuts import render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.utils import timezone
from django.utils.cache import patch_vary_headers
from django.views.decorators.cache import never_cache
from django.views.decorators.http import require_POST, require_safe

from brokers import leases
from dashboard.accounts.guards import no_such_broker
from dashboard.accounts.models import User
from dashboard.accounts.rights import Role, rights_for
from dashboard.lists.csv_export import csv_lines
from dashboard.lists.listing import Listing
from dashboard.lists.page import list_page
from dashboard.lists.queues.columns import columns_to_keep
from dashboard.lists.registry import LISTS
from dashboard.pages.responses import CSV, download


def page_of(listing: Listing[Any, Any, Any]) -> Callable[..., HttpResponse]:
    """Return the view of a list."""

    @never_cache
    @require_safe
    def view(request: HttpRequest, broker_id: int | None = None) -> HttpResponse:
        rights = rights_for(request)
        params = dict(request.GET.lists())
        query, now_ms = listing.read(params), leases.now_ms()
        if request.GET.get("format") == "csv":
            lines = csv_lines(listing, rights, query, now_ms, broker_id)
            if lines is None:
                raise no_such_broker()
            return download(lines, CSV, f"{listing.path}.csv")
        kept = getattr(request.user, listing.kept_columns, "").split(",") if listing.kept_columns else ()
        page = list_page(listing, rights, query, timezone.get_current_timezone(), now_ms, broker_id, kept=kept)
        if page is None:
            raise no_such_broker()
        context = {
            "list": page,
            "page": page,
            "unread": listing.unread(params),
            "facts": page.broker,
            "live": page.cells,
            "rights": rights,
            "may": {"operator": page.broker is not None and rights.may(Role.OPERATOR, page.broker.id)},
        }
        if request.GET.get("part") == "rows":
            return render(request, listing.rows_template, context)
        if not listing.swap_template:
            return render(request, listing.template, context)
        # Asked by htmx for the table, answer with it and what else depends on the query.
        target = request.headers.get("HX-Target") == f"{listing.name}-table"
        swapped = target and "HX-History-Restore-Request" not in request.headers
        answer = render(request, listing.swap_template if swapped else listing.template, context)
        if swapped:
            answer["HX-Push-Url"] = f"{page.base}{page.params.query(page=page.page)}"
        patch_vary_headers(answer, ["HX-Target"])
        return answer

    return view


@require_POST
def keep_columns(request: HttpRequest) -> HttpResponse:
    """Keep the columns of the list of queues that a user chose, for their next visits."""
    person = request.user
    if not isinstance(person, User):  # the middleware lets nobody else come here
        raise PermissionDenied
    several = request.POST.get("several") == "1"
    person.queue_columns = columns_to_keep(request.POST.getlist("cols"), person.queue_columns, several=several)
    person.save(update_fields=["queue_columns"])
    return HttpResponse(status=204)


urlpatterns: list[URLPattern] = [
    pattern
    for listing in LISTS.values()
    for pattern in (
        path(listing.path, page_of(listing), name=listing.name),
        path(f"brokers/<id:broker_id>/{listing.path}", page_of(listing), name=f"broker_{listing.name}"),
    )
]
urlpatterns.append(path("queues/columns", keep_columns, name="queues_columns"))
