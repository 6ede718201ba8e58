"""Protects GET requests that have side effects."""

from django.http import HttpRequest

from dashboard.core.api.errors import ProblemError


def reject_cross_site_request(request: HttpRequest) -> None:
    """Refuse another site's use of a browser session, because a peek or a reveal is a GET with side effects."""
    if "Authorization" in request.headers:
        return
    site = request.headers.get("Sec-Fetch-Site")
    if site not in {None, "none", "same-origin"}:
        raise ProblemError(403, "Cross-site requests can't use your browser session. Nothing was read.")
    # Over plain HTTP, browsers omit that header, but still send a SameSite=Lax cookie when another site navigates here.
    if site is None and "text/html" in request.headers.get("Accept", ""):
        raise ProblemError(403, "Your browser didn't report which site opened this URL. Use an API token instead.")
