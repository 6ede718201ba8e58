"""The command palette's results, and the search page that lists all matching objects."""

from django.http import HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path, reverse
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_safe

from brokers.core import clock
from dashboard.accounts.rights import get_request_rights
from dashboard.common.scope import Scope, parse_scope_from_url
from dashboard.core.ids import parse_id
from dashboard.dashboards.queries import Viewer
from dashboard.shell.navigation import Navigation
from dashboard.shell.queries.entry import PaletteEntry
from dashboard.shell.queries.objects import search_objects
from dashboard.shell.queries.palette import Palette

_PER_CATEGORY = 50
# Extra search terms for a page, keyed by the last part of its label.
_KEYWORDS = {
    "Overview": "home",
    "Open": "alerts",
    "Policies": "policy",
    "Access": "permissions users vhosts",
    "Charts": "metrics graphs",
    "Status": "collector polling health",
    "Single sign-on": "sso oidc",
    "Members": "users roles",
    "Notifications": "channels slack email webhook",
    "Audit log": "activity changes",
}


@require_safe
def search_page(request: HttpRequest) -> HttpResponse:
    """List the matching objects. Without the `all` parameter, a queue's exact name redirects to that queue."""
    results = search_objects(get_request_rights(request), request.GET.get("q", ""), clock.now_ms(), _PER_CATEGORY)
    if "all" not in request.GET and results.url_of_exactly_matching_queue:
        return redirect(results.url_of_exactly_matching_queue)
    return render(request, "shell/find.html", {"found": results})


@require_safe
def command_palette_results_view(request: HttpRequest) -> HttpResponse:
    """Render the command palette's results for the search text `q`."""
    rights, now_ms = get_request_rights(request), clock.now_ms()
    scope = Scope(parse_id(request.GET.get("broker", "")) or None, parse_scope_from_url(request).vhost)
    nav = Navigation(rights, "", scope, scope, now_ms)
    pages = [
        PaletteEntry(link.label, link.url, link.icon, keywords=_KEYWORDS.get(link.label.rpartition(" › ")[2], ""))
        for link in nav.all_page_links
    ]
    pages += [
        PaletteEntry(
            "Account › Sign-in security", reverse("pages:security"), "user", keywords="2fa mfa passkey sessions"
        ),
        PaletteEntry("Account › API tokens", reverse("accounts:tokens"), "key"),
        PaletteEntry("Help", reverse("pages:manual"), "help", keywords="manual documentation"),
    ]
    if getattr(request.user, "is_local", False):
        pages.append(PaletteEntry("Account › Change password", reverse("accounts:password"), "lock"))
    if request.GET.get("q", "").strip():
        viewer = Viewer(rights, now_ms)
        pages += [
            PaletteEntry(f"Dashboards › {dashboard.name}", dashboard.get_absolute_url(), "dashboard")
            for dashboard in (*viewer.list_saved(), *viewer.list_built_in())
        ]
    groups = Palette(rights, nav.scope.broker_id, nav.scope.vhost, pages, now_ms).search(request.GET.get("q", ""))
    return render(request, "shell/suggestions.html", {"groups": groups})


urlpatterns: list[URLPattern] = [
    path("find", search_page, name="find"),
    path("find/suggestions", command_palette_results_view, name="find_suggestions"),
]
