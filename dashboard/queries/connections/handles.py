"""What stands for a connection in forms and URLs: its name has hosts in it, which not everybody is told."""

from __future__ import annotations

from django.utils.crypto import salted_hmac


def handle_of(connection: str) -> str:
    """Return what stands for a connection."""
    return salted_hmac("connection", connection, algorithm="sha256").hexdigest()
