"""The list pages for all brokers and for one broker, such as `/queues` and `/brokers/<id>/queues`."""

from collections.abc import Callable
from typing import Any

from django.core.exceptions import PermissionDenied
from django.http import HttpRequest, HttpResponse
from django.shortcuts import render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.utils.cache import patch_vary_headers
from django.views.decorators.http import require_POST, require_safe

from brokers.core import clock
from dashboard.accounts.guards import build_broker_not_found_error
from dashboard.accounts.models import User
from dashboard.accounts.rights import get_request_rights
from dashboard.common.lists.csv_export import export_list_csv
from dashboard.common.lists.listing import Listing
from dashboard.common.lists.page_builder import build_list_page
from dashboard.core.responses import CSV, build_download_response
from dashboard.messages.lists.listing import DEAD_LETTERS
from dashboard.messages.views.group_overview import build_group_overview
from dashboard.operations.views import selected_rows
from dashboard.queues.lists.columns import serialize_column_selection
from dashboard.shell.list_registry import LISTS


def build_list_view(listing: Listing[Any, Any, Any]) -> Callable[..., HttpResponse]:
    @require_safe
    def list_view(request: HttpRequest, broker_id: int | None = None) -> HttpResponse:
        rights = get_request_rights(request)
        params = dict(request.GET.lists())
        query, now_ms = listing.parse_query(params), clock.now_ms()
        if request.GET.get("format") == "csv":
            lines = export_list_csv(listing, rights, query, now_ms, broker_id)
            if lines is None:
                raise build_broker_not_found_error()
            return build_download_response(lines, CSV, f"{listing.path}.csv")
        kept = getattr(request.user, listing.kept_columns, "").split(",") if listing.kept_columns else ()
        page = build_list_page(listing, rights, query, now_ms, broker_id, kept=kept)
        if page is None:
            raise build_broker_not_found_error()
        context = {
            "list": page,
            "page": page,
            "unread": listing.describe_ignored_params(params),
            "facts": page.broker,
            "live": page.cells,
            "rights": rights,
        }
        if listing is DEAD_LETTERS:
            context |= build_group_overview(request, broker_id)
        if not listing.swap_template:
            return render(request, listing.template, context)
        # If htmx requests the table, return only the table and the other parts that depend on the query.
        target = request.headers.get("HX-Target") == f"{listing.name}-table"
        swapped = target and "HX-History-Restore-Request" not in request.headers
        answer = render(request, listing.swap_template if swapped else listing.template, context)
        if swapped:
            answer["HX-Push-Url"] = f"{page.base_url}{page.params.build_query_string(page=page.page)}"
        patch_vary_headers(answer, ["HX-Target"])
        return answer

    return list_view


@require_POST
def save_queue_columns(request: HttpRequest) -> HttpResponse:
    person = request.user
    if not isinstance(person, User):  # the middleware admits only signed-in users
        raise PermissionDenied
    several = request.POST.get("several") == "1"
    person.queue_columns = serialize_column_selection(
        request.POST.getlist("cols"), person.queue_columns, several=several
    )
    person.save(update_fields=["queue_columns"])
    return HttpResponse(status=204)


urlpatterns: list[URLPattern] = [
    pattern
    for listing in LISTS.values()
    for pattern in (
        path(listing.path, build_list_view(listing), name=listing.name),
        path(f"brokers/<id:broker_id>/{listing.path}", build_list_view(listing), name=f"broker_{listing.name}"),
    )
]
urlpatterns.append(path("queues/columns", save_queue_columns, name="queues_columns"))
urlpatterns += [pattern for listing in LISTS.values() for pattern in selected_rows.build_url_patterns(listing)]
