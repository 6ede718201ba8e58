"""Who asks through the gateway: HTTP Basic with the user's name and an API token, as tools for RabbitMQ send it."""

from __future__ import annotations

import binascii
from base64 import b64decode

from django.http import HttpRequest

from dashboard.accounts import tokens
from dashboard.accounts.models import User


def person_of(request: HttpRequest) -> User | None:
    """Return the person of a request's token, None where there is none. A browser's session does not count."""
    scheme, _, credentials = request.headers.get("Authorization", "").partition(" ")
    if scheme.lower() == "bearer":
        return tokens.user_of(credentials.strip())
    if scheme.lower() != "basic":
        return None
    try:
        name, _, token = b64decode(credentials.strip(), validate=True).decode().partition(":")
    except (binascii.Error, UnicodeDecodeError):
        return None
    user = tokens.user_of(token)
    return user if user is not None and user.get_username() == name else None
