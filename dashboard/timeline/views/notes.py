"""The view that removes a note from the timeline and returns to the chart that showed it."""

from django.contrib import messages
from django.http import HttpRequest, HttpResponse, QueryDict
from django.shortcuts import redirect, render
from django.urls import path, reverse
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_http_methods

from dashboard.accounts.audit import get_request_actor
from dashboard.accounts.guards import RefusedError
from dashboard.accounts.rights import get_request_rights
from dashboard.core.in_place import get_dialog_parent_url
from dashboard.timeline import actions as acting
from dashboard.timeline.annotations.visible_notes import can_change_notes, get_note_or_404


@require_http_methods(["GET", "POST"])
def remove_note(request: HttpRequest, note_id: int) -> HttpResponse:
    """Ask for a confirmation, then remove a note from the timeline."""
    rights = get_request_rights(request)
    note, back = get_note_or_404(rights, note_id), get_dialog_parent_url(request) or build_chart_url(request.GET)
    if request.method == "POST":
        acting.remove_note(get_request_actor(request), note)
        messages.info(request, f"Note removed: {note.text}")
        return redirect(back)
    if not can_change_notes(rights, note.broker_id, note.vhost):
        raise RefusedError("Removing this note requires the operator role.")
    return render(request, "timeline/remove_note.html", {"note": note, "back": back})


def build_chart_url(query: QueryDict) -> str:
    return reverse("pages:charts", query=query)


urlpatterns: list[URLPattern] = [path("charts/notes/<id:note_id>/remove", remove_note, name="charts_note_remove")]
