"""Helpers for file downloads and redirects."""

from collections.abc import Iterable

from django.conf import settings
from django.http import HttpRequest, HttpResponse
from django.shortcuts import redirect
from django.utils.http import url_has_allowed_host_and_scheme
from django_htmx.http import HttpResponseClientRedirect

CSV = "text/csv; charset=utf-8"

# For error messages. Uploaded files have their own limits.
LARGEST_REQUEST = f"{(settings.DATA_UPLOAD_MAX_MEMORY_SIZE or 0) / (1 << 20):g} MiB"


def build_download_response(content: str | bytes | Iterable[str], content_type: str, file_name: str) -> HttpResponse:
    """Return a file download. `file_name` is not escaped, so it must not contain untrusted text."""
    headers = {"Content-Disposition": f'attachment; filename="{file_name}"'}
    return HttpResponse(content, content_type=content_type, headers=headers)


def redirect_with_full_page_load(request: HttpRequest, address: str) -> HttpResponse:
    """Redirect with a full page load, even if htmx sent the request."""
    return HttpResponseClientRedirect(address) if request.headers.get("HX-Request") == "true" else redirect(address)


def sanitize_local_path(address: str) -> str:
    """Return a user-supplied URL if it is a path on this site, or else ""."""
    return address if address.startswith("/") and url_has_allowed_host_and_scheme(address, None) else ""
