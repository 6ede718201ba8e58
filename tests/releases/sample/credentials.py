"""A member's password, browser session and API token."""

import time
from typing import Any
from unittest.mock import Mock, patch

from django.test import Client

from brokers.core import clock
from dashboard.accounts import tokens
from dashboard.accounts.models import Grant, User

_PASSWORD = "fake-password-of-mara"
_SESSION_KEYS = [f"fakesession{number:021}" for number in range(10)]


def write_credentials() -> dict[str, Any]:
    """Create the credentials, and return the argument for `check_credentials`."""
    user = User.objects.create_user("mara", password=_PASSWORD)
    Grant.objects.create(user=user, role="administrator")
    with patch("secrets.token_urlsafe", return_value="fake-token".ljust(43, "0")):
        token, _ = tokens.create_token(user, "ci")
    with patch("django.contrib.sessions.backends.base.get_random_string", side_effect=_SESSION_KEYS):
        session = _sign_in().session.session_key
    return {"token": token, "session": session, "created_ns": time.time_ns()}


def check_credentials(saved: dict[str, Any]) -> None:
    """Use each credential, then revoke the session. Sessions expire, so the clock is set to the recording's time."""
    stopped = Mock(wraps=time, time_ns=lambda: saved["created_ns"])
    with patch.object(clock, "source", stopped), patch("django.utils.timezone.now", clock.now):
        script = Client(SERVER_NAME="localhost", headers={"Authorization": f"Bearer {saved['token']}"})
        [session] = script.get("/api/v1/sessions").json()["items"]
        browser = Client(SERVER_NAME="localhost")
        browser.cookies["sessionid"] = saved["session"]
        assert browser.get("/api/v1/brokers").status_code == 200
        assert script.delete(f"/api/v1/sessions/{session['id']}").status_code == 204
        assert browser.get("/api/v1/brokers").status_code == 401
        # Last, because Django rehashes a password with more iterations, which ends the other sessions.
        assert _sign_in().get("/api/v1/brokers").status_code == 200


def _sign_in() -> Client:
    client = Client(SERVER_NAME="localhost")
    assert client.post("/account/sign-in", {"username": "mara", "password": _PASSWORD}).status_code == 302
    return client
