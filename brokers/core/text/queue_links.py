"""Builds the URLs of queue and exchange pages."""

import re
from functools import lru_cache
from urllib.parse import quote_plus, urlencode

from django.urls import get_script_prefix, reverse

_UNRESERVED = re.compile(r"[A-Za-z0-9_.~-]*")


def build_queue_list_url(broker_id: int | None = None, **filters: str) -> str:
    """Return the URL of the queue list for one broker or for all brokers.

    `filters` are URL-encoded into the query string. See dashboard.queues.lists.query for the available filters.
    """
    address = reverse("pages:queues") if broker_id is None else reverse("pages:broker_queues", args=[broker_id])
    return f"{address}?{urlencode(filters)}" if filters else address


def build_queue_url(broker_id: int, vhost: str, name: str) -> str:
    return f"{_build_broker_url(broker_id, get_script_prefix())}/queue?vhost={_quote(vhost)}&name={_quote(name)}"


@lru_cache(maxsize=256)
def _build_broker_url(broker_id: int, _script_prefix: str) -> str:
    return reverse("pages:broker", args=[broker_id])


def _quote(text: str) -> str:
    return text if _UNRESERVED.fullmatch(text) else quote_plus(text)


def build_dead_letters_url(broker_id: int, vhost: str, name: str) -> str:
    return f"{reverse('pages:dead_letter_queue', args=[broker_id])}?{urlencode({'vhost': vhost, 'name': name})}"


def get_archive_url(broker_id: int, vhost: str, name: str) -> str:
    return f"{reverse('pages:broker_archive', args=[broker_id])}?{urlencode({'vhost': vhost, 'name': name})}"


def build_replay_form_url(broker_id: int, vhost: str, name: str) -> str:
    return f"{reverse('pages:replay_selection', args=[broker_id])}?{urlencode({'vhost': vhost, 'name': name})}"


def build_exchange_url(broker_id: int, vhost: str, name: str) -> str:
    """Return the URL of an exchange's page. An empty name means the default exchange."""
    return f"{reverse('pages:exchange', args=[broker_id])}?{urlencode({'vhost': vhost, 'name': name})}"


def build_place_query(vhost: str, queue: str, *, is_archive: bool) -> dict[str, str]:
    """Return the query parameters that identify a queue or its archive."""
    return {"vhost": vhost, "name": queue} | ({"archived": "1"} if is_archive else {})


def get_failure_group_url(broker_id: int, vhost: str, queue: str, key: str, *, is_archive: bool = False) -> str:
    """Return the permanent URL of the page for a group of similar dead letters."""
    query = build_place_query(vhost, queue, is_archive=is_archive) | {"group": key}
    return reverse("pages:failure_group", args=[broker_id], query=query)
