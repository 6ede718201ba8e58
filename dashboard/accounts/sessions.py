"""Expires, lists and revokes browser sessions, and finds the user of an open WebSocket.

Details such as the IP address and the last activity are stored in Django's session data, not in a separate table. This
keeps them out of backups. The cost is that listing sessions must decode all of them, which is fast enough
for a few thousand.
"""

import hashlib
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Any, TypedDict

from django.conf import settings
from django.contrib.auth import BACKEND_SESSION_KEY, HASH_SESSION_KEY, SESSION_KEY
from django.contrib.sessions.backends.base import SessionBase
from django.contrib.sessions.backends.db import SessionStore
from django.contrib.sessions.models import Session
from django.http import HttpRequest
from django.utils.crypto import constant_time_compare

from brokers.core import clock
from dashboard.accounts.models import User
from dashboard.accounts.request_info import get_client_ip_address
from dashboard.accounts.rights import increment_epoch
from dashboard.accounts.second_factor.policy import must_set_up_second_factor
from dashboard.accounts.user_agent import describe_user_agent

DETAILS_KEY = "warren_details"
# Activity is written at most this often, so that a page view is usually read-only.
_WRITE_EVERY_S = 30


class SessionDetails(TypedDict):
    """The details that Warren stores in a session. Times are in Unix seconds."""

    started: float
    active: float
    address: str
    browser: str


@dataclass(frozen=True, slots=True)
class ActiveSession:
    """A signed-in browser session. `key` is secret, so pages and the API must show `id` instead."""

    key: str = field(repr=False)
    user: User
    started_at: datetime
    active_at: datetime
    expires_at: datetime
    address: str
    browser: str

    @property
    def id(self) -> str:
        """An identifier that is safe to show, derived from the session key."""
        return hashlib.sha256(self.key.encode()).hexdigest()[:20]


def start_session(request: HttpRequest, **_: Any) -> None:
    """On `user_logged_in`, record the time from which the idle timeout and the maximum lifetime are measured."""
    request.session[DETAILS_KEY] = _build_session_details(request, started=clock.now_s())
    # An abandoned single sign-on attempt leaves a short expiry behind.
    request.session.set_expiry(None)


def reset_session_idle_timeout(request: HttpRequest) -> None:
    details = request.session[DETAILS_KEY]
    if abs(clock.now_s() - details["active"]) >= _WRITE_EVERY_S:
        request.session[DETAILS_KEY] = _build_session_details(request, started=details["started"])


def has_expired(session: SessionBase) -> bool:
    """Return whether a signed-in session has been idle for too long or has passed its maximum lifetime."""
    return _compute_expiry(session[DETAILS_KEY]) <= clock.now_s()


def list_active_sessions(user: User | None = None) -> list[ActiveSession]:
    """Return the sessions of one user or of all users, the most recently active first."""
    stored = list(_iter_signed_in_sessions(user))
    users = User.objects.filter(is_active=True).in_bulk({int(data[SESSION_KEY]) for _, data in stored})
    sessions = []
    for row, data in stored:
        owner = users.get(int(data[SESSION_KEY]))
        details = data[DETAILS_KEY]
        expiry = min(_compute_expiry(details), row.expire_date.timestamp())
        if owner is not None and _is_session_valid_for_user(data, owner) and expiry > clock.now_s():
            started, active, expires = (
                datetime.fromtimestamp(at, UTC) for at in (details["started"], details["active"], expiry)
            )
            sessions.append(
                ActiveSession(row.session_key, owner, started, active, expires, details["address"], details["browser"])
            )
    return sorted(sessions, key=lambda session: session.active_at, reverse=True)


def end_session(session: ActiveSession) -> None:
    """Sign one session out, and close its WebSockets."""
    Session.objects.filter(pk=session.key).delete()
    increment_epoch()


def end_sessions(user: User, *, except_key: str | None = None) -> None:
    """Sign a user out everywhere, and close their WebSockets."""
    keys = [row.session_key for row, _ in _iter_signed_in_sessions(user) if row.session_key != except_key]
    if keys:
        Session.objects.filter(pk__in=keys).delete()
        increment_epoch()


def get_session_user(session_key: str | None) -> User | None:
    """Return a session's user, or None if the session has ended or the sign-in is incomplete.

    This is meant for WebSockets, which can't send a new session key to the browser. So unlike Django's `get_user`, it
    never changes the key.

    Callers can cache the result until the session expires or `get_rights_epoch()` changes.
    """
    if not session_key:
        return None
    session = SessionStore(session_key)
    if SESSION_KEY not in session or has_expired(session):
        return None
    user = User.objects.filter(pk=session[SESSION_KEY], is_active=True, must_change_password=False).first()
    if user is not None and _is_session_valid_for_user(session, user) and not must_set_up_second_factor(user):
        return user
    return None


def delete_expired() -> None:
    """Delete expired sessions, including sign-ins that were never completed."""
    SessionStore.clear_expired()


def _iter_signed_in_sessions(user: User | None) -> Iterator[tuple[Session, dict[str, Any]]]:
    for row in Session.objects.filter(expire_date__gt=clock.now()).iterator():
        data = SessionStore().decode(row.session_data)
        if SESSION_KEY in data and (user is None or data[SESSION_KEY] == str(user.pk)):
            yield row, data


def _is_session_valid_for_user(data: Mapping[str, Any] | SessionBase, user: User) -> bool:
    """A session becomes invalid if the user's password changes or their single sign-on access expires."""
    if user.has_access_expired or data.get(BACKEND_SESSION_KEY) not in settings.AUTHENTICATION_BACKENDS:
        return False
    valid = [user.get_session_auth_hash(), *user.get_session_auth_fallback_hash()]
    return any(constant_time_compare(data.get(HASH_SESSION_KEY, ""), auth_hash) for auth_hash in valid)


def _build_session_details(request: HttpRequest, *, started: float) -> SessionDetails:
    browser = describe_user_agent(request.META.get("HTTP_USER_AGENT", ""))
    return {
        "started": started,
        "active": clock.now_s(),
        "address": get_client_ip_address(request) or "",
        "browser": browser,
    }


def _compute_expiry(details: SessionDetails) -> float:
    latest: float = details["started"] + settings.WARREN_SESSION_MAX_HOURS * 3600
    idle_s: int = settings.WARREN_SESSION_IDLE_MINUTES * 60
    return min(latest, details["active"] + idle_s) if idle_s else latest
