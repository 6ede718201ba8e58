"""The page at /brokers/<id>/access: a question box, and the matrix of users and vhosts."""

from __future__ import annotations

from itertools import chain

from django.http import HttpRequest, HttpResponse
from django.shortcuts import render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.utils import timezone
from django.views.decorators.cache import never_cache
from django.views.decorators.http import require_safe

from dashboard.accounts.guards import broker_or_404
from dashboard.accounts.rights import Role, rights_for
from dashboard.pages.responses import CSV, download
from dashboard.queries.access.csv_export import Table, lines, permissions
from dashboard.queries.access.findings_cache import findings_within
from dashboard.queries.access.matrix import matching_rows
from dashboard.queries.access.name_suggestions import suggestions
from dashboard.queries.access.page import access_page
from dashboard.queries.access.question_box import OPERATION_WORDS, answer
from dashboard.queries.access.visible_permissions import UnreadError, VisibleAccess, visible_access

# Findings of a large broker take longer; the page shows them once they are there.
_PATIENCE_S = 0.1


@never_cache
@require_safe
def users_and_vhosts(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Show who may do what on a broker, and answer a question; 403 for people who are no operator there."""
    access = access_or_page(request, broker_id)
    if isinstance(access, HttpResponse):
        return access
    if request.GET.get("format") == "csv":
        return as_file(access, permissions(access, matching_rows(access.index, request.GET.dict())), "permissions")
    params = request.GET.dict()
    context = {
        "broker": access.broker,
        "seen": access,
        "asked": request.GET,
        "operations": OPERATION_WORDS,
        "may_edit": rights_for(request).may(Role.ADMINISTRATOR, broker_id),
    }
    target = request.headers.get("HX-Target", "")
    if target == "access-answer":
        return render(request, "access/answer.html", {**context, "answer": answer(access, params)})
    page = access_page(access, params, findings_within(access.index, _PATIENCE_S), timezone.now())
    context |= {"answer": page.answer, "matrix": page.matrix, "count": page.count, "outside": page.outside}
    return render(request, "access/matrix.html" if target == "access-matrix" else "access/page.html", context)


@never_cache
@require_safe
def suggest(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Answer names that begin or contain what somebody types into a field of the question box."""
    access = access_or_page(request, broker_id)
    if isinstance(access, HttpResponse):
        return HttpResponse()
    return render(request, "access/names.html", {"names": suggestions(access.index, request.GET.dict())})


def access_or_page(request: HttpRequest, broker_id: int) -> VisibleAccess | HttpResponse:
    """Return the permissions that a person sees, or the page that says why they can't be read."""
    rights = rights_for(request)
    broker = broker_or_404(rights, broker_id)
    try:
        return visible_access(rights, broker)
    except UnreadError as error:
        if "HX-Request" in request.headers:
            # The whole page says it, not the part that was asked for.
            return HttpResponse(headers={"HX-Refresh": "true"})
        context = {
            "broker": broker,
            "problem": error,
            "may_edit": rights.may(Role.ADMINISTRATOR, broker_id),
            # It is stored in Warren.
            "history": rights.may(Role.OPERATOR, broker_id),
        }
        return render(request, "access/unread.html", context)


def as_file(access: VisibleAccess, table: Table, name: str) -> HttpResponse:
    """Return a table as a file to save. It begins with a byte-order mark: without one Excel garbles `größe`."""
    at = f"{access.read_at:%Y%m%dT%H%M%SZ}"
    return download(chain(["\ufeff"], lines(access, table)), CSV, f"access-{access.broker.pk}-{name}-{at}.csv")


urlpatterns: list[URLPattern] = [
    path("brokers/<id:broker_id>/access", users_and_vhosts, name="access"),
    path("brokers/<id:broker_id>/access/names", suggest, name="access_names"),
]
