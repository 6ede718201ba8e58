"""Removing a note from the charts page. The URL keeps the parameters of the chart."""

from __future__ import annotations

from django.contrib import messages
from django.http import HttpRequest, HttpResponse, QueryDict
from django.shortcuts import redirect
from django.urls import path, reverse
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_POST

from dashboard.accounts.audit import by_request
from dashboard.accounts.rights import rights_for
from dashboard.acting import annotations as acting
from dashboard.annotations.visible_notes import note_or_404


@require_POST
def remove(request: HttpRequest, note_id: int) -> HttpResponse:
    """Remove a note and show the chart again."""
    note = note_or_404(rights_for(request), note_id)
    acting.remove(by_request(request), note)
    messages.info(request, f"Note removed: {note.text}")
    return redirect(chart_of(request.GET))


def chart_of(query: QueryDict) -> str:
    """Return the address of the chart that a form belongs to."""
    return f"{reverse('pages:charts')}?{query.urlencode()}" if query else reverse("pages:charts")


urlpatterns: list[URLPattern] = [path("charts/notes/<id:note_id>/remove", remove, name="charts_note_remove")]
