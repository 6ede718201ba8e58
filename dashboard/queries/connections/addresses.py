"""URLs of connections."""

from __future__ import annotations

from urllib.parse import urlencode

from django.urls import reverse


def client_url(broker_id: int, client: str) -> str:
    """Return the URL of the connections of one client."""
    query = urlencode({"group": "none", "client": client})
    return f"{reverse('pages:broker_connections', args=[broker_id])}?{query}"


def connection_url(broker_id: int, handle: str) -> str:
    """Return the URL of one connection, by what stands for it."""
    return f"{reverse('pages:connection', args=[broker_id])}?{urlencode({'id': handle})}"
