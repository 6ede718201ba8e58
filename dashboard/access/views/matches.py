"""Page fragments that show what a permission pattern matches."""

from django.http import Http404, HttpRequest, HttpResponse
from django.shortcuts import render
from django.urls import path, reverse
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_safe

from brokers.access.analysis.levels import PERMISSIONS
from dashboard.access.queries.pattern_preview import preview_pattern
from dashboard.access.queries.user_or_vhost import render_pattern_with_counts
from dashboard.access.queries.visible_permissions import PermissionsUnavailableError, load_visible_permissions
from dashboard.access.views.permissions import get_access_or_error_page
from dashboard.accounts.guards import get_broker_or_404
from dashboard.accounts.rights import get_request_rights

_TEMPLATE = "access/pattern_preview.html"


@require_safe
def show_pattern_preview(request: HttpRequest, broker_id: int) -> HttpResponse:
    """List what `pattern` would match as a `permission` of `user` in `vhost`. Requires the operator role there."""
    rights = get_request_rights(request)
    try:
        access = load_visible_permissions(rights, get_broker_or_404(rights, broker_id))
    except PermissionsUnavailableError as error:
        return render(request, _TEMPLATE, {"note": f"Can't list matches. {error.detail}"})
    user, vhost, pattern = (request.GET.get(name, "") for name in ("user", "vhost", "pattern"))
    if vhost not in access.index.access.vhosts:
        return render(request, _TEMPLATE, {"note": "Enter an existing vhost to see matches."})
    preview = preview_pattern(access, user, vhost, _get_permission_or_404(request), pattern)
    return render(request, _TEMPLATE, {"preview": preview, "vhost": vhost})


@require_safe
def show_match_counts(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Render a cell of the permission table that wasn't counted in time for the page."""
    access = get_access_or_error_page(request, broker_id)
    if isinstance(access, HttpResponse):
        return access
    row = access.index.access.rows.get((request.GET.get("user", ""), request.GET.get("vhost", "")))
    if row is None:
        return HttpResponse("No access")
    user_url = reverse("pages:access_user", args=[broker_id])
    return HttpResponse(render_pattern_with_counts(access.index, row, _get_permission_or_404(request), user_url))


def _get_permission_or_404(request: HttpRequest) -> str:
    permission = request.GET.get("permission", "")
    if permission not in PERMISSIONS:
        raise Http404("Choose configure, write or read.")
    return permission


urlpatterns: list[URLPattern] = [
    path("brokers/<id:broker_id>/access/matches", show_pattern_preview, name="access_matches"),
    path("brokers/<id:broker_id>/access/match-counts", show_match_counts, name="access_match_counts"),
]
