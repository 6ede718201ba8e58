"""The page at /access, which checks permissions across all brokers and vhosts."""

from django.http import HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path, reverse
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_POST, require_safe

from brokers.core import clock
from dashboard.access.forms.checks import AllBrokersCheckForm
from dashboard.access.queries import permission_cache
from dashboard.access.queries.all_brokers import (
    OBJECT_OPERATIONS,
    check_access_on_all_brokers,
    generate_csv_rows,
    list_visible_brokers,
)
from dashboard.accounts.guards import RefusedError
from dashboard.accounts.rights import get_request_rights
from dashboard.core.csv_format import format_csv_line
from dashboard.core.ids import parse_id
from dashboard.core.responses import CSV, build_download_response, sanitize_local_path


@require_safe
def all_brokers_access_page(request: HttpRequest) -> HttpResponse:
    """Run the check that the query string describes. With `format=csv`, download the result."""
    rights = get_request_rights(request)
    brokers = list_visible_brokers(rights)
    if not brokers:
        raise RefusedError("Viewing permissions requires the operator role on at least one broker.")
    params = request.GET.dict()
    matches = check_access_on_all_brokers(rights, params) if {"user", "operation", "name"} & params.keys() else None
    if matches is not None and not matches.problem and params.get("format") == "csv":
        # Without a byte-order mark, Excel garbles non-ASCII text.
        lines = ["\ufeff", *map(format_csv_line, generate_csv_rows(matches))]
        return build_download_response(lines, CSV, f"access-{clock.now():%Y%m%dT%H%M%SZ}.csv")
    verb = OBJECT_OPERATIONS.get(params.get("operation", ""), "")
    form = AllBrokersCheckForm(initial=params)
    context = {"brokers": brokers, "asked": params, "form": form, "verb": verb, "found": matches}
    return render(request, "access/everywhere.html", context)


@require_POST
def refresh_permissions(request: HttpRequest) -> HttpResponse:
    """Clear the cached RabbitMQ permissions of one broker, or of all brokers that the user can see."""
    broker_id = parse_id(request.POST.get("broker", "")) if request.POST.get("broker") else None
    for broker in list_visible_brokers(get_request_rights(request)):
        if broker_id in {None, broker.pk}:
            permission_cache.forget(broker.pk)
    return redirect(sanitize_local_path(request.POST.get("back", "")) or reverse("pages:access_everywhere"))


urlpatterns: list[URLPattern] = [
    path("access", all_brokers_access_page, name="access_everywhere"),
    path("access/read", refresh_permissions, name="access_read"),
]
