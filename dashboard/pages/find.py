"""The page at /find: brokers, vhosts, queues, exchanges and nodes by name."""

from __future__ import annotations

from django.http import HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.utils.cache import patch_vary_headers
from django.views.decorators.cache import never_cache
from django.views.decorators.http import require_safe

from brokers import leases
from dashboard.accounts.rights import rights_for
from dashboard.queries.find.page import find

# What htmx swaps while somebody types.
TARGET = "found"


@never_cache
@require_safe
def find_page(request: HttpRequest) -> HttpResponse:
    """Show what answers `q`; a queue that is exactly meant, and nothing else with it, is gone to at once.

    While somebody types (htmx asks), nothing is gone to: only Enter goes. With `all` the results are shown in any case.
    """
    rights = rights_for(request)
    typing = request.headers.get("HX-Target") == TARGET
    hits = find(rights, request.GET.get("q", ""), leases.now_ms())
    if hits.meant_url and not typing and "all" not in request.GET:
        return redirect(hits.meant_url)
    context = {"found": hits, "rights": rights}
    answer = render(request, "pages/found.html" if typing else "pages/find.html", context)
    patch_vary_headers(answer, ["HX-Target"])
    return answer


@never_cache
@require_safe
def find_suggestions(request: HttpRequest) -> HttpResponse:
    """Answer with the best few, while somebody types into the field that every page has."""
    hits = find(rights_for(request), request.GET.get("q", ""), leases.now_ms())
    return render(request, "shell/suggestions.html", {"found": hits})


urlpatterns: list[URLPattern] = [
    path("find", find_page, name="find"),
    path("find/suggestions", find_suggestions, name="find_suggestions"),
]
