"""Responds to unhandled exceptions, with 503 instead of 500 if the database is unavailable."""

import sqlite3
import sys
from typing import Final

from django.db import InterfaceError, OperationalError
from django.http import HttpRequest, HttpResponse
from django.template.loader import render_to_string

from dashboard.core.api.errors import build_error_response
from dashboard.core.api.raw_path import is_api_path

_RETRY: Final = {"Retry-After": "5"}
# SQLite also raises OperationalError for invalid SQL.
_SQLITE_OUTAGES: Final = ("SQLITE_BUSY", "SQLITE_LOCKED", "SQLITE_CANTOPEN", "SQLITE_IOERR", "SQLITE_FULL")


def respond_to_server_error(request: HttpRequest) -> HttpResponse:
    """Django's `handler500`. It also gets the errors of middleware, which `process_exception` doesn't."""
    if not _is_database_outage(sys.exception()):
        return HttpResponse(render_to_string("500.html"), status=500)
    if request.method in {"GET", "HEAD"}:
        advice = "Try again in a moment."
    else:
        advice = "The request may have been carried out. Check the audit log before you try again."
    if is_api_path(request.path_info):
        return build_error_response(503, f"Warren's database is unavailable. {advice}", headers=_RETRY)
    return HttpResponse(render_to_string("500.html", {"outage_advice": advice}), status=503, headers=_RETRY)


def _is_database_outage(error: BaseException | None) -> bool:
    if not isinstance(error, OperationalError | InterfaceError):
        return False
    cause = error.__cause__
    return not isinstance(cause, sqlite3.Error) or getattr(cause, "sqlite_errorname", "").startswith(_SQLITE_OUTAGES)
