"""The dialog that suggests narrower permissions for one user, without starting an access review."""

from urllib.parse import urlencode

from django.http import Http404, HttpRequest, HttpResponse
from django.shortcuts import render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_safe

from brokers.core.text import formats
from dashboard.access.actions import reviews as acting
from dashboard.access.actions.reviews import ReviewRefusedError
from dashboard.access.forms.reviews import DEFAULT_DAYS
from dashboard.access.queries.reviews.rows import (
    build_permission_rows,
    describe_missing_evidence,
    describe_usage_data_limitations,
)
from dashboard.access.queries.reviews.visible import get_reviewable_broker
from dashboard.accounts.rights import Role, get_request_rights


@require_safe
def show_permission_suggestion(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Suggest narrower permissions for one `user` in one `vhost`."""
    rights = get_request_rights(request)
    broker = get_reviewable_broker(rights, broker_id)
    user = request.GET.get("user", "")
    vhost = request.GET.get("vhost", "")
    if not user or not vhost:
        raise Http404("Choose a user and a vhost.")
    context = {"broker": broker, "user_name": user, "vhost": vhost, "snapshot": None, "days": DEFAULT_DAYS}
    try:
        reading = acting.read_permission_suggestions(rights, broker, vhost, user, DEFAULT_DAYS)
    except ReviewRefusedError as error:
        return render(request, "access/reviews/suggestion.html", context | {"error": str(error)})
    snapshot = reading.snapshots.get((user, vhost))
    if snapshot is None:
        raise Http404("This user has no permissions in the vhost.")
    context |= {
        "snapshot": snapshot,
        "events": reading.coverage.sources["events"],
        "coverage": formats.format_percent(min(reading.coverage.sources["events"].share, 1)),
        "lines": build_permission_rows(snapshot),
        "doubt": describe_missing_evidence(snapshot),
        "limits": describe_usage_data_limitations(snapshot),
    }
    if rights.has_role(Role.ADMINISTRATOR, broker_id):
        suggestion, target = snapshot.suggestion, {"user": user, "vhost": vhost}
        edit = {"operation": "set_permissions", **target, **suggestion.patterns}
        if suggestion.action != "keep":
            context["edit_query"] = urlencode(
                edit if suggestion.patterns else {"operation": "clear_permissions", **target}
            )
        if suggestion.observed_only:
            context["strict_query"] = urlencode(edit | suggestion.observed_only)
    return render(request, "access/reviews/suggestion.html", context)


urlpatterns: list[URLPattern] = [
    path("brokers/<id:broker_id>/access/suggestion", show_permission_suggestion, name="access_suggestion"),
]
