"""The form of an alert channel, built from the settings of its kind."""

import re

import pytest

from brokers.alerts.models import Channel
from brokers.notifications.channels.services import decrypt_settings
from dashboard.accounts.models import Role
from tests.support.builders import make_user

pytestmark = pytest.mark.django_db
EMAIL = {
    "name": "mail",
    "enabled": "1",
    "s-host": "127.0.0.1",
    "s-username": "warren",
    "s-password": " s3cret ",
    "s-from": "warren@example.org",
    "s-to": "ann@example.org, bob@example.org",
}


def test_secret_is_stored_but_never_rendered(client, refusing_url):
    email = EMAIL | {"s-port": refusing_url.rpartition(":")[2]}
    client.force_login(make_user("mara", Role.ADMINISTRATOR))
    refused = client.post("/settings/notifications/new?kind=email", email | {"s-port": "many"})
    assert refused.status_code == 422
    assert re.findall(r'class="err" id="f-([\w-]+)-e"', refused.text) == ["s-port"]
    assert "s3cret" not in refused.text
    assert client.post("/settings/notifications/new?kind=email", email).status_code == 302

    url = f"/settings/notifications/{Channel.objects.get().pk}"
    page = client.get(url).text
    assert "s3cret" not in page
    assert "Leave blank to keep the saved value" in page
    assert 'value="ann@example.org, bob@example.org"' in page
    assert client.post(url, email | {"s-password": "", "least": "critical"}).status_code == 302
    moved = client.post(url, email | {"s-password": "", "s-host": "localhost"})
    assert "Enter this value again" in moved.text

    channel = Channel.objects.get()
    assert (channel.least, channel.enabled, channel.fallback) == ("critical", True, False)
    assert (decrypt_settings(channel).password, decrypt_settings(channel).host) == (" s3cret ", "127.0.0.1")
