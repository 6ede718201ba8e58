"""Choosing a scope: the broker list for pages that show one broker at a time, and the top bar's vhost search."""

from __future__ import annotations

from django.http import Http404, HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.cache import never_cache
from django.views.decorators.http import require_safe

from brokers import leases
from dashboard.accounts.rights import rights_for
from dashboard.ids import id_of
from dashboard.shell import menu
from dashboard.shell.navigation import Navigation
from dashboard.shell.scope import Scope, scope_in_url


@never_cache
@require_safe
def choose_broker(request: HttpRequest, menu_page: str) -> HttpResponse:
    """List the brokers for a page that shows one at a time. If there is only one, open the page."""
    page = next((page for _, page in menu.PAGES if page.of_broker == menu_page and not page.everywhere), None)
    if page is None:
        raise Http404
    rights = rights_for(request)
    nav = Navigation(rights, menu_page, scope_in_url(request), None, leases.now_ms())
    brokers = nav.brokers_for(page)
    if len(brokers) == 1:
        return redirect(brokers[0].url)
    return render(request, "pages/choose_broker.html", {"nav": nav, "brokers": brokers, "rights": rights})


@never_cache
@require_safe
def scope_vhosts(request: HttpRequest) -> HttpResponse:
    """Return the entries of the top bar's vhost menu that match a search."""
    scope = Scope(id_of(request.GET.get("broker", "")) or None, scope_in_url(request).vhost)
    nav = Navigation(rights_for(request), request.GET.get("page", "")[:80], scope, scope, leases.now_ms())
    return render(request, "shell/vhosts.html", {"vhosts": nav.find_vhosts(request.GET.get("q", ""))})


urlpatterns: list[URLPattern] = [
    path("scope/vhosts", scope_vhosts, name="scope_vhosts"),
    path("choose-broker/<slug:menu_page>", choose_broker, name="choose_broker"),
]
