"""The view that marks a failure group as resolved or unresolved."""

from django.contrib import messages
from django.http import HttpRequest, HttpResponse
from django.shortcuts import redirect
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_POST

from brokers.core.text.queue_links import get_failure_group_url
from dashboard.accounts.audit import get_request_actor
from dashboard.accounts.guards import get_broker_or_404
from dashboard.accounts.rights import get_request_rights
from dashboard.messages.queries.group_page import get_failure_group_or_404
from dashboard.messages.queries.selected import is_archive_requested, read_param
from dashboard.problems.actions.group_resolution import set_group_resolved


@require_POST
def resolve_group(request: HttpRequest, broker_id: int) -> HttpResponse:
    rights, resolved = get_request_rights(request), request.POST.get("resolved") == "1"
    vhost, queue, key = (read_param(request.GET, name) for name in ("vhost", "name", "group"))
    group = get_failure_group_or_404(rights, get_broker_or_404(rights, broker_id), vhost, queue, key)
    set_group_resolved(get_request_actor(request), group, resolved=resolved)
    messages.success(
        request, "Resolved the group. It reopens if it fails again." if resolved else "Marked the group as unresolved."
    )
    return redirect(get_failure_group_url(broker_id, vhost, queue, key, is_archive=is_archive_requested(request.GET)))


urlpatterns: list[URLPattern] = [
    path("brokers/<id:broker_id>/dead-letters/group/resolve", resolve_group, name="failure_group_resolve"),
]
