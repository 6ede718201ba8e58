"""The Timeline page, its dialog for new notes, and the Activity tab of an object."""

import datetime as dt
from collections.abc import Collection
from itertools import groupby
from urllib.parse import quote

from django.contrib import messages
from django.http import HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.utils import timezone
from django.views.decorators.http import require_http_methods, require_safe

from brokers.core import clock
from brokers.core.text.wording import format_day_name
from dashboard.accounts.audit import get_request_actor
from dashboard.accounts.guards import RefusedError, get_broker_or_404
from dashboard.accounts.rights import Role, get_request_rights
from dashboard.common.links.menu_pages import TIMELINE
from dashboard.common.metrics.facts import list_broker_states
from dashboard.common.scope import Scope
from dashboard.core.in_place import get_dialog_parent_url
from dashboard.core.time_range.period import parse_period
from dashboard.timeline.forms.filters import TimelineFilter
from dashboard.timeline.forms.note import NoteForm
from dashboard.timeline.queries import Category, TimelineTarget, read_timeline
from dashboard.timeline.queries.event import Position
from dashboard.timeline.queries.read import ALL, OF_OBJECTS
from dashboard.timeline.queries.version import hash_latest_timeline_events


@require_safe
def timeline_view(request: HttpRequest, broker_id: int | None = None) -> HttpResponse:
    """Show the timeline for the selected broker and vhost."""
    rights, vhost = get_request_rights(request), request.GET.get("vhost", "")
    if broker_id is not None:
        get_broker_or_404(rights, broker_id)
    context = {
        **build_activity_context(request, TimelineTarget(broker_id, vhost), ALL),
        "with_place": broker_id is None or not vhost,
        "may_add_note": any(scope.role >= Role.OPERATOR for scope in rights.scopes),
        "note_scope": f"{broker_id}:{quote(vhost, safe='')}" if broker_id and vhost else broker_id or "all",
    }
    return render(request, "timeline/page.html", context)


def build_activity_context(
    request: HttpRequest, target: TimelineTarget, categories: Collection[Category] = OF_OBJECTS
) -> dict[str, object]:
    """Return the template context for a list of timeline events and its filter form."""
    rights, form = get_request_rights(request), TimelineFilter(categories, request.GET)
    form.is_valid()
    chosen, before = form.cleaned_data, Position.parse(request.GET.get("before", ""))
    period = parse_period(request.GET.dict(), clock.now_ms())
    # Read the version first, so that a change that arrives while the page is being built triggers a refresh.
    version = hash_latest_timeline_events(rights, target)
    timeline = read_timeline(
        rights,
        target,
        categories=[Category(chosen["type"])] if chosen.get("type") else categories,
        search=chosen.get("q", ""),
        since_ms=period.start_ms,
        until_ms=period.end_ms,
        before=before,
    )
    today: dt.date = timezone.localdate()
    days = groupby(timeline.events, key=lambda event: event.at.date())
    return {
        "period": period,
        "timeline_filter": form,
        "timeline_days": [(format_day_name(day, today), list(events)) for day, events in days],
        "timeline_older": str(timeline.older or ""),
        "timeline_params": {
            "broker": target.broker_id,
            "vhost": target.vhost,
            "kind": target.kind,
            "name": target.name,
        },
        "timeline_version": version,
        "is_filtered": any(chosen.values()),
        "is_first_page": before is None,
    }


@require_http_methods(["GET", "POST"])
def add_note(request: HttpRequest) -> HttpResponse:
    """Add a note to the timeline, for example about a deployment or an incident."""
    rights, data = get_request_rights(request), request.POST if request.method == "POST" else None
    initial = {"scope": request.GET.get("scope", ""), "kind": "deploy"}
    form = NoteForm(rights, list_broker_states(rights, clock.now_ms()), data, initial=initial)
    if not form.scopes:
        raise RefusedError("Adding a note requires the operator role.")
    back = get_dialog_parent_url(request) or TIMELINE.build_url(Scope())
    if form.is_valid() and form.save(get_request_actor(request)):
        messages.success(request, "Added the note.")
        return redirect(back)
    return render(request, "timeline/add_note.html", {"form": form, "back": back}, status=422 if form.errors else 200)


urlpatterns: list[URLPattern] = [
    path("timeline", timeline_view, name="timeline"),
    path("brokers/<id:broker_id>/timeline", timeline_view, name="broker_timeline"),
    path("timeline/notes/new", add_note, name="timeline_add_note"),
]
