"""Signing in and enrolling through Warren's pages."""

import time
from base64 import b32decode
from typing import Any

from cryptography.hazmat.primitives.hashes import SHA1
from cryptography.hazmat.primitives.twofactor.totp import TOTP
from django.test import Client

from dashboard.accounts.models import User
from tests.support.builders import PASSWORD

BASE = "/account/second-factor"
VERIFY = f"{BASE}/verify"


def generate_totp_code(secret: str) -> str:
    """Return the current code, computed independently of allauth."""
    return TOTP(b32decode(secret.replace(" ", "")), 6, SHA1(), 30).generate(time.time()).decode()


def enter_password(user: User, **headers: Any) -> Client:
    """Return a new browser that has submitted the sign-in form."""
    client = Client(**headers)
    assert client.post("/account/sign-in", {"username": user.username, "password": PASSWORD}).status_code == 302
    return client


def add_authenticator_app(client: Client) -> tuple[str, list[str]]:
    """Add an authenticator app. Return its secret and the recovery codes."""
    secret = client.get(f"{BASE}/app").context["secret"]
    response = client.post(f"{BASE}/app", {"code": generate_totp_code(secret)}, follow=True)
    return secret, response.context["codes"].split()


def is_signed_in(client: Client) -> bool:
    """Return whether the browser's session can use the API."""
    return client.get("/api/v1/brokers").status_code == 200
