"""Protects GET requests that have side effects."""

from django.http import HttpRequest

from dashboard.core.api.errors import ProblemError


def reject_cross_site_request(request: HttpRequest) -> None:
    """Reject a cross-site request that is authenticated by a browser session.

    This check is needed because a peek or a reveal has side effects even though it is a GET request.
    """
    if "Authorization" in request.headers:
        return
    site = request.headers.get("Sec-Fetch-Site")
    if site not in {None, "none", "same-origin"}:
        raise ProblemError(403, "Cross-site requests can't use your browser session. Nothing was read.")
    # Over plain HTTP, browsers omit that header, but still send a SameSite=Lax cookie when another site navigates here.
    if site is None and "text/html" in request.headers.get("Accept", ""):
        raise ProblemError(403, "Your browser didn't report which site opened this URL. Use an API token instead.")
