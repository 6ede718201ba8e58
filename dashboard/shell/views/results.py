"""The results of changes whose page the user left before the response arrived (static/js/core/submissions.js)."""

import datetime as dt
from typing import Final

from django.contrib.messages import constants as levels
from django.contrib.messages import get_messages
from django.contrib.messages.storage.base import Message
from django.http import HttpRequest, HttpResponse
from django.shortcuts import render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_safe

from brokers.core import clock
from dashboard.accounts.audit import ActionOutcome
from dashboard.accounts.rights import Rights, get_request_rights
from dashboard.audit_log.queries import VisibleAuditEntry, build_visible_audit_entries
from dashboard.audit_log.queries import search as audit_queries
from dashboard.core.ids import parse_whole_number

_LEVELS: Final[dict[str, int]] = {ActionOutcome.DONE: levels.SUCCESS, ActionOutcome.FAILED: levels.ERROR}


@require_safe
def show_results(request: HttpRequest) -> HttpResponse:
    """Return the waiting flash messages, or else the outcome of the user's first action after `since_ms`."""
    since_ms = parse_whole_number(request.GET.get("since_ms", ""))
    results = list(get_messages(request))
    if since_ms and not results:
        results = [_build_message(one) for one in _find_finished_action(get_request_rights(request), since_ms)]
    return render(request, "shell/results.html", {"messages": results})


def _find_finished_action(rights: Rights, since_ms: int) -> list[VisibleAuditEntry]:
    since = dt.datetime.fromtimestamp(min(since_ms, clock.now_ms()) / 1000, dt.UTC)
    own = audit_queries.get_visible_entries(rights).filter(user=rights.user_id, via="page", at__gte=since)
    first = audit_queries.annotate_with_job_undo_and_replay(own).order_by("at")[:1]
    return build_visible_audit_entries(rights, [entry for entry in first if entry.outcome])


def _build_message(action: VisibleAuditEntry) -> Message:
    text = action.result
    if not action.is_action_named_in_result:
        name = f"{action.label} {action.entry.subject}".strip()
        text = f"{name}: {action.state_label}. {action.result}"
    return Message(_LEVELS.get(action.state, levels.WARNING), text, extra_tags=action.undo_url)


urlpatterns: list[URLPattern] = [path("results", show_results, name="results")]
