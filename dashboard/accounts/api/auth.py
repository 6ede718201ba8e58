"""Authenticates API requests by bearer token or browser session, and recognizes those of a local command."""

from django.core.handlers.wsgi import WSGIRequest
from django.http import HttpRequest
from ninja.utils import check_csrf

from dashboard.accounts import tokens
from dashboard.accounts.audit import ActionSource, Actor, get_command_line_actor, get_request_actor
from dashboard.accounts.models import User
from dashboard.accounts.rights import Rights, get_request_rights
from dashboard.core.api.errors import ProblemError

_SAFE = frozenset({"GET", "HEAD", "OPTIONS"})


class CommandRequest(WSGIRequest):
    """An API request that a local command makes inside its own process. It has all permissions.

    The identity is the request's class, which no server creates, so nothing that a client sends can claim it.
    """


# The class name is the name of the OpenAPI security scheme.
class Person:
    """Authenticates an API request by bearer token or browser session, and sets `request.user`.

    A request with an Authorization header never falls back to the session, even if its token is invalid. This keeps the
    request from running as an unintended user.
    """

    openapi_security_schema = {  # ninja reads it from the class
        "type": "http",
        "scheme": "bearer",
        "description": (
            "An API token: `wrn_…`. A browser session also works, but changes then require the CSRF token in the "
            "X-CSRFToken header."
        ),
    }

    def __call__(self, request: HttpRequest) -> User | Actor | None:
        """Return the authenticated user or local command, or None for an anonymous request.

        Raises ProblemError if the token is invalid, the user's password is temporary or the CSRF check fails.
        """
        if isinstance(request, CommandRequest):
            return get_command_line_actor()
        header = request.headers.get("Authorization")
        if header is not None:
            user = _authenticate_token(header)
            request.user = user
            # Discard any permissions that were cached for the session's user.
            request.__dict__.pop("_warren_rights", None)
            return user
        person = request.user
        if not isinstance(person, User) or not person.is_authenticated:
            return None
        if person.must_change_password:
            raise ProblemError(403, "Your password is temporary. Sign in and change it first.")
        if request.method not in _SAFE and check_csrf(request) is not None:
            raise ProblemError(403, "Changes from a browser session require the CSRF token in the X-CSRFToken header.")
        return person


def get_api_rights(request: HttpRequest) -> Rights:
    if isinstance(request, CommandRequest):
        return get_command_line_actor().rights
    return get_request_rights(request)


def get_api_actor(request: HttpRequest) -> Actor:
    if isinstance(request, CommandRequest):
        return get_command_line_actor()
    return get_request_actor(request, ActionSource.API)


def _authenticate_token(header: str) -> User:
    scheme, _, text = header.strip().partition(" ")
    if scheme.lower() != "bearer":
        raise ProblemError(401, "Use a bearer token: `Authorization: Bearer wrn_…`.")
    user = tokens.authenticate_token(text.strip())
    if user is None and tokens.is_token_suspended(text.strip()):
        raise ProblemError(401, "This token is suspended until its owner signs in to Warren with single sign-on again.")
    if user is None:
        raise ProblemError(401, "This token is invalid, revoked or expired, or its user was deactivated.")
    return user
