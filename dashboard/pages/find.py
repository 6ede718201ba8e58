"""The command palette's results, and the search page that lists all matching objects."""

from __future__ import annotations

from django.http import HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path, reverse
from django.urls.resolvers import URLPattern
from django.views.decorators.cache import never_cache
from django.views.decorators.http import require_safe

from brokers import leases
from dashboard.accounts.rights import rights_for
from dashboard.ids import id_of
from dashboard.queries.find.entry import Entry
from dashboard.queries.find.objects import find
from dashboard.queries.find.palette import Palette
from dashboard.shell.navigation import Navigation
from dashboard.shell.scope import Scope, scope_in_url

_PER_CATEGORY = 50
# Other words that people use for a page, by the end of its label.
_KEYWORDS = {
    "Overview": "home dashboard",
    "Open": "alerts",
    "Policies": "policy",
    "Access": "permissions users vhosts",
    "Charts": "metrics graphs",
    "Members": "users roles",
    "Notifications": "channels slack email webhook",
    "Audit log": "activity changes",
}


@never_cache
@require_safe
def find_page(request: HttpRequest) -> HttpResponse:
    """List the objects that match `q`. Without `all`, a queue's exact name opens the queue."""
    results = find(rights_for(request), request.GET.get("q", ""), leases.now_ms(), _PER_CATEGORY)
    if "all" not in request.GET and results.exact_queue_url:
        return redirect(results.exact_queue_url)
    return render(request, "pages/find.html", {"found": results})


@never_cache
@require_safe
def palette_results(request: HttpRequest) -> HttpResponse:
    """Return the palette's options for `q` in the scope of `broker` and `vhost`."""
    rights, now_ms = rights_for(request), leases.now_ms()
    scope = Scope(id_of(request.GET.get("broker", "")) or None, scope_in_url(request).vhost)
    nav = Navigation(rights, "", scope, scope, now_ms)
    pages = [
        Entry(link.label, link.url, link.icon, keywords=_KEYWORDS.get(link.label.rpartition(" › ")[2], ""))
        for link in nav.destinations
    ]
    pages += [
        Entry("Account › API tokens", reverse("accounts:tokens"), "key"),
        Entry("Account › Change password", reverse("accounts:password"), "lock"),
    ]
    groups = Palette(rights, nav.scope.broker_id, nav.scope.vhost, pages, now_ms).search(request.GET.get("q", ""))
    return render(request, "shell/suggestions.html", {"groups": groups})


urlpatterns: list[URLPattern] = [
    path("find", find_page, name="find"),
    path("find/suggestions", palette_results, name="find_suggestions"),
]
