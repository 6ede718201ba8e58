"""Links to a queue's archived messages."""

from urllib.parse import urlencode

from django.urls import reverse


def get_archive_url(broker_id: int, vhost: str, name: str) -> str:
    """Return the URL of a queue's archived messages."""
    return f"{reverse('pages:broker_archive', args=[broker_id])}?{urlencode({'vhost': vhost, 'name': name})}"
