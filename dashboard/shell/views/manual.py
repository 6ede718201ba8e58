"""Serves the manual, a static site that MkDocs builds."""

from django.core.exceptions import SuspiciousFileOperation
from django.http import Http404, HttpRequest
from django.http.response import HttpResponseBase
from django.urls import path
from django.utils.cache import patch_cache_control
from django.views import static
from django.views.decorators.http import require_safe

from dashboard.core.config.data_folder import FILES_DIR

SITE_DIR = FILES_DIR / "site"


@require_safe
def serve_manual(request: HttpRequest, file: str = "index.html") -> HttpResponseBase:
    if not SITE_DIR.is_dir():
        raise Http404(
            "The manual has not been built yet. If `make demo` has just started, reload in a moment. "
            "Otherwise, run `make docs` in this checkout."
        )
    try:
        response = static.serve(request, file, document_root=str(SITE_DIR))
    except (Http404, SuspiciousFileOperation, OSError) as error:
        # Django's own message would reveal the installation's path.
        raise Http404("The manual has no such page.") from error
    patch_cache_control(response, private=True, no_cache=True)
    return response


urlpatterns = [
    path("manual/", serve_manual, name="manual"),
    path("manual/<path:file>", serve_manual, name="manual_file"),
]
