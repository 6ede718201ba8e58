"""Views for choosing the current broker and vhost."""

from django.http import Http404, HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_safe

from brokers.core import clock
from dashboard.accounts.rights import get_request_rights
from dashboard.common.scope import Scope, parse_scope_from_url
from dashboard.core.ids import parse_id
from dashboard.shell import menu
from dashboard.shell.navigation import Navigation


@require_safe
def choose_broker(request: HttpRequest, menu_page: str) -> HttpResponse:
    """Ask which broker to open a page for. If only one broker is available, redirect straight to its page."""
    page = next((page for _, page in menu.PAGES if page.of_broker == menu_page and not page.everywhere), None)
    if page is None:
        raise Http404
    rights = get_request_rights(request)
    nav = Navigation(rights, menu_page, parse_scope_from_url(request), None, clock.now_ms())
    brokers = nav.list_allowed_brokers(page)
    if len(brokers) == 1:
        return redirect(brokers[0].url)
    return render(request, "shell/choose_broker.html", {"nav": nav, "brokers": brokers, "rights": rights})


@require_safe
def search_vhosts(request: HttpRequest) -> HttpResponse:
    """Return the entries of the top bar's vhost menu that match a search."""
    scope = Scope(parse_id(request.GET.get("broker", "")) or None, parse_scope_from_url(request).vhost)
    nav = Navigation(get_request_rights(request), request.GET.get("page", "")[:80], scope, scope, clock.now_ms())
    return render(request, "shell/vhosts.html", {"vhosts": nav.find_vhosts(request.GET.get("q", ""))})


urlpatterns: list[URLPattern] = [
    path("scope/vhosts", search_vhosts, name="scope_vhosts"),
    path("choose-broker/<slug:menu_page>", choose_broker, name="choose_broker"),
]
