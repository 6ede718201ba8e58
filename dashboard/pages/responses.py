"""Responses that several pages give: a file to save, and the way to another page."""

from __future__ import annotations

from collections.abc import Iterable

from django.http import HttpRequest, HttpResponse
from django.shortcuts import redirect
from django.utils.http import url_has_allowed_host_and_scheme
from django_htmx.http import HttpResponseClientRedirect

CSV = "text/csv; charset=utf-8"


def download(content: str | bytes | Iterable[str], content_type: str, file_name: str) -> HttpResponse:
    """Return a file that the browser saves. `file_name` is not escaped: put nobody else's text into it."""
    headers = {"Content-Disposition": f'attachment; filename="{file_name}"'}
    return HttpResponse(content, content_type=content_type, headers=headers)


def go_to(request: HttpRequest, address: str) -> HttpResponse:
    """Load another page as a whole, also where htmx sent the request."""
    return HttpResponseClientRedirect(address) if request.headers.get("HX-Request") == "true" else redirect(address)


def local_path(address: str) -> str:
    """Return an address that somebody sent if it is a path of Warren's own, else nothing."""
    return address if address.startswith("/") and url_has_allowed_host_and_scheme(address, None) else ""
