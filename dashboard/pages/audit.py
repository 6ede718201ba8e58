"""The audit log at /settings/audit, newest first."""

from __future__ import annotations

import json

from django.http import HttpRequest, HttpResponse
from django.shortcuts import render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.cache import never_cache
from django.views.decorators.http import require_safe

from dashboard.accounts import trail
from dashboard.accounts.rights import rights_for
from dashboard.queries.activity import describe_entries
from dashboard.queries.activity.labels import label_of

# The icon and tone of each outcome.
_STATES = {
    "done": ("ok", "idle"),
    "refused": ("stopped", "warning"),
    "failed": ("critical", "critical"),
    "cancelled": ("stopped", "idle"),
    "unknown": ("doubt", "warning"),
    "running": ("running", "notice"),
    "doubt": ("doubt", "warning"),
}


@never_cache
@require_safe
def audit(request: HttpRequest) -> HttpResponse:
    """List the entries that the user may see. `who`, `broker`, `action` and `outcome` filter them."""
    rights = rights_for(request)
    filters = trail.Filter.from_query(request.GET.dict())
    page = trail.page(rights, filters)
    rows = [
        (one, *_STATES[one.state], json.dumps(one.details, ensure_ascii=False, indent=1) if one.details else "")
        for one in describe_entries(rights, page.entries)
    ]
    choices = trail.choices(rights)
    selects = [
        ("who", "Member", "All members", filters.who, {name: name for name in (*choices.people, filters.who)}),
        ("broker", "Broker", "All brokers", filters.broker, {n: n for n in (*choices.brokers, filters.broker)}),
        ("action", "Action", "All actions", filters.action, _by_label([*choices.actions, filters.action])),
        ("outcome", "Outcome", "All outcomes", filters.outcome, trail.OUTCOMES),
    ]
    context = {
        "rows": rows,
        "shown": page,
        "selects": selects,
        "is_filtered": filters.narrows,
        "sees_all": rights.administers_all,
    }
    return render(request, "pages/audit.html", context)


def _by_label(actions: list[str]) -> dict[str, str]:
    return {action: label_of(action) for action in sorted(actions, key=label_of)}


urlpatterns: list[URLPattern] = [path("settings/audit", audit, name="audit")]
