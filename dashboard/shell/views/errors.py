"""Error pages that explain the problem inside Warren's layout."""

from django.core.exceptions import RequestDataTooBig
from django.http import HttpRequest, HttpResponse
from django.middleware.csrf import REASON_BAD_ORIGIN
from django.shortcuts import render
from django.template.loader import render_to_string
from django.views import defaults
from django.views.decorators.csrf import requires_csrf_token

from dashboard.accounts.guards import RefusedError
from dashboard.core.api.errors import build_error_response
from dashboard.core.api.raw_path import is_api_path
from dashboard.core.responses import LARGEST_REQUEST

# The end of Django's own 404 messages. They name a model, which means nothing to users.
_DJANGOS_OWN = "matches the given query."


@requires_csrf_token
def not_found(request: HttpRequest, exception: Exception) -> HttpResponse:
    """Render the 404 page. The exception's message is shown unless it is one of Django's generic messages."""
    detail = exception.args[0] if exception.args else ""
    ours = isinstance(detail, str) and not detail.endswith(_DJANGOS_OWN)
    return render(request, "404.html", {"detail": detail if ours else ""}, status=404)


def bad_request(request: HttpRequest, exception: Exception) -> HttpResponse:
    """Render the 400 page, or name the limit if the request is too large."""
    if not isinstance(exception, RequestDataTooBig):
        return defaults.bad_request(request, exception)
    detail = f"The request is larger than {LARGEST_REQUEST}."
    if is_api_path(request.path_info):
        return build_error_response(413, detail)
    return HttpResponse(render_to_string("400.html", {"detail": detail}), status=413)


def csrf_failure(request: HttpRequest, reason: str = "") -> HttpResponse:
    """Render the CSRF error page for an expired form or an untrusted origin."""
    origin = request.headers.get("Origin", "")
    unknown = origin if origin != "null" and reason == REASON_BAD_ORIGIN % origin else ""
    return render(request, "403_csrf.html", {"unknown_origin": unknown}, status=403)


@requires_csrf_token
def permission_denied(request: HttpRequest, exception: Exception) -> HttpResponse:
    """Render the 403 page, naming the missing role or permission."""
    detail = str(exception) if isinstance(exception, RefusedError) else ""
    return render(request, "403.html", {"detail": detail}, status=403)
