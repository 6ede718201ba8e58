"""Pages for what went wrong on the way to a page: a sentence in the shell, never a bare status."""

from __future__ import annotations

from django.http import HttpRequest, HttpResponse
from django.middleware.csrf import REASON_BAD_ORIGIN
from django.shortcuts import render
from django.views.decorators.csrf import requires_csrf_token

from dashboard.accounts.guards import RefusedError

# How Django's own shortcuts word a row that is not there: it names a model, which says nothing to a person.
_DJANGOS_OWN = "matches the given query."


@requires_csrf_token
def not_found(request: HttpRequest, exception: Exception) -> HttpResponse:
    """Say that there is nothing at this address, in the sentence of whoever found that out."""
    sentence = exception.args[0] if exception.args else ""
    ours = isinstance(sentence, str) and not sentence.endswith(_DJANGOS_OWN)
    return render(request, "404.html", {"sentence": sentence if ours else ""}, status=404)


def form_refused(request: HttpRequest, reason: str = "") -> HttpResponse:
    """Say that a form is too old, or that Warren does not know the address under which it was opened."""
    origin = request.headers.get("Origin", "")
    unknown = origin if origin != "null" and reason == REASON_BAD_ORIGIN % origin else ""
    return render(request, "403_csrf.html", {"unknown_origin": unknown}, status=403)


@requires_csrf_token
def refused(request: HttpRequest, exception: Exception) -> HttpResponse:
    """Say which role is missing where."""
    sentence = str(exception) if isinstance(exception, RefusedError) else ""
    return render(request, "403.html", {"sentence": sentence}, status=403)
