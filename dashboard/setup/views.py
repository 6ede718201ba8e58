"""Settings › Setup: the checklist for a new installation."""

from django.contrib import messages
from django.http import Http404, HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_http_methods, require_POST, require_safe

from brokers.notifications.text.public_url import load_public_url
from dashboard.accounts.audit import ActionRefusedError, get_request_actor
from dashboard.accounts.guards import get_broker_or_404, require_global_admin
from dashboard.accounts.rights import get_request_rights
from dashboard.common.public_url import set_public_url, suggest_public_url
from dashboard.setup import actions
from dashboard.setup.forms import PublicUrlForm
from dashboard.setup.queries.checklist import ITEMS, Item, list_item_rows


@require_safe
@require_global_admin
def setup_page(request: HttpRequest) -> HttpResponse:
    rows = list_item_rows()
    return render(request, "setup/page.html", {"rows": rows, "open_count": sum(row.state == "open" for row in rows)})


@require_http_methods(["GET", "HEAD", "POST"])
@require_global_admin
def confirm_public_url(request: HttpRequest) -> HttpResponse:
    current = load_public_url()
    suggested = current or suggest_public_url(request)
    form = PublicUrlForm(request.POST if request.method == "POST" else None, initial={"url": suggested})
    is_removal = "remove" in request.POST
    if not (is_removal or form.is_valid()):
        context = {"form": form, "current": current}
        return render(request, "setup/public_url.html", context, status=422 if form.errors else 200)
    try:
        set_public_url(get_request_actor(request), "" if is_removal else form.cleaned_data["url"])
    except ActionRefusedError as error:
        messages.warning(request, str(error))
    return redirect("pages:setup")


@require_POST
@require_global_admin
def run_broker_test(request: HttpRequest, broker_id: int) -> HttpResponse:
    broker = get_broker_or_404(get_request_rights(request), broker_id)
    try:
        actions.run_broker_test(get_request_actor(request), broker)
    except ActionRefusedError as error:
        messages.warning(request, str(error))
    return redirect("pages:setup")


@require_POST
@require_global_admin
def skip_item(request: HttpRequest, key: str) -> HttpResponse:
    actions.skip_item(get_request_actor(request), _get_item_or_404(key))
    return redirect("pages:setup")


@require_POST
@require_global_admin
def reopen_item(request: HttpRequest, key: str) -> HttpResponse:
    actions.reopen_item(get_request_actor(request), _get_item_or_404(key))
    return redirect("pages:setup")


def _get_item_or_404(key: str) -> Item:
    item = next((item for item in ITEMS if item.key == key), None)
    if item is None:
        raise Http404("There is no such checklist item.")
    return item


urlpatterns: list[URLPattern] = [
    path("settings/setup", setup_page, name="setup"),
    path("settings/setup/public-url", confirm_public_url, name="setup_public_url"),
    path("settings/setup/brokers/<id:broker_id>/test", run_broker_test, name="setup_test_broker"),
    path("settings/setup/<slug:key>/skip", skip_item, name="setup_skip"),
    path("settings/setup/<slug:key>/reopen", reopen_item, name="setup_reopen"),
]
