"""Builds the URLs of connection pages."""

from urllib.parse import urlencode

from django.urls import reverse


def build_client_url(broker_id: int, client: str) -> str:
    """Return the URL of the connection list, filtered to one client."""
    query = urlencode({"group": "none", "client": client})
    return f"{reverse('pages:broker_connections', args=[broker_id])}?{query}"


def build_connection_url(broker_id: int, handle: str) -> str:
    """Return the URL of a connection's page, given the connection's opaque handle."""
    return f"{reverse('pages:connection', args=[broker_id])}?{urlencode({'id': handle})}"


def build_publishers_url(broker_id: int | None, vhost: str) -> str:
    path = reverse("pages:publishers") if broker_id is None else reverse("pages:broker_publishers", args=[broker_id])
    return f"{path}?{urlencode({'vhost': vhost})}" if vhost else path
