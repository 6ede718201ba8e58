"""Addresses of the list of queues, of one queue, and of one exchange."""

from __future__ import annotations

from urllib.parse import urlencode

from django.urls import reverse


def queues_url(broker_id: int | None = None, **filters: str) -> str:
    """Return the address of a broker's queues, or of all brokers'; names stand in the query, where any byte may.

    `filters` are those of the list (dashboard.lists.queues.query).
    """
    address = reverse("pages:queues") if broker_id is None else reverse("pages:broker_queues", args=[broker_id])
    return f"{address}?{urlencode(filters)}" if filters else address


def queue_url(broker_id: int, vhost: str, name: str) -> str:
    """Return the address of one queue."""
    return f"{reverse('pages:broker', args=[broker_id])}/queue?{urlencode({'vhost': vhost, 'name': name})}"


def letters_url(broker_id: int, vhost: str, name: str) -> str:
    """Return the address of the letters of one queue."""
    return f"{reverse('pages:letters', args=[broker_id])}?{urlencode({'vhost': vhost, 'name': name})}"


def replay_url(broker_id: int, vhost: str, name: str) -> str:
    """Return the address of the form that replays the letters of one queue."""
    return f"{reverse('pages:new_replay', args=[broker_id])}?{urlencode({'vhost': vhost, 'queue': name})}"


def exchange_url(broker_id: int, vhost: str, name: str) -> str:
    """Return the address of an exchange; the default one is ""."""
    return f"{reverse('pages:exchange', args=[broker_id])}?{urlencode({'vhost': vhost, 'name': name})}"
