"""`/sessions`: the browser sessions of all members."""

from http import HTTPStatus
from typing import Any

from django.http import HttpRequest
from ninja import Query, Router, Schema, Status
from pydantic import Field

from dashboard.accounts.actions import sign_in_security
from dashboard.accounts.api.auth import get_api_actor, get_api_rights
from dashboard.accounts.api.member_schemas import format_rfc3339
from dashboard.accounts.guards import require_role
from dashboard.accounts.models import Role
from dashboard.accounts.sessions import ActiveSession, list_active_sessions
from dashboard.core.api.errors import ProblemError
from dashboard.core.api.schemas import Moment, Page, PageQuery, build_page

router = Router(tags=["sessions"])


class BrowserSession(Schema):
    """A signed-in browser."""

    id: str
    user: str
    browser: str | None = Field(description="From the User-Agent header, such as `Firefox on Linux`.")
    ip_address: str | None
    started_at: Moment
    active_at: Moment = Field(description="The user's last activity. Live updates don't count.")
    expires_at: Moment = Field(description="When the session ends if there is no further activity.")


class SessionsQuery(PageQuery):
    """Filters for sessions."""

    user: str = Field("", max_length=150, description="A username.")


@router.get("/sessions", operation_id="list_sessions", response=Page[BrowserSession], summary="List sessions")
def list_sessions(request: HttpRequest, query: Query[SessionsQuery]) -> dict[str, Any]:
    """List sessions, the most recently active first. Requires the administrator role on all brokers."""
    require_role(get_api_rights(request), Role.ADMINISTRATOR)
    sessions = [session for session in list_active_sessions() if query.user in {"", session.user.username}]
    return build_page(
        request, query, [_serialize_session(session) for session in sessions[query.page_slice]], len(sessions)
    )


@router.delete(
    "/sessions/{session_id}", operation_id="revoke_session", response={204: None}, summary="Revoke a session"
)
def revoke_session(request: HttpRequest, session_id: str) -> Status[None]:
    """Sign a browser out. Requires the administrator role on all brokers."""
    require_role(get_api_rights(request), Role.ADMINISTRATOR)
    session = next((one for one in list_active_sessions() if one.id == session_id), None)
    if session is None:
        raise ProblemError(404, "Session not found. It may have already ended.")
    sign_in_security.revoke_session(get_api_actor(request), session)
    return Status(HTTPStatus.NO_CONTENT, None)


def _serialize_session(session: ActiveSession) -> dict[str, Any]:
    return {
        "id": session.id,
        "user": session.user.username,
        "browser": session.browser or None,
        "ip_address": session.address or None,
        "started_at": format_rfc3339(session.started_at),
        "active_at": format_rfc3339(session.active_at),
        "expires_at": format_rfc3339(session.expires_at),
    }
