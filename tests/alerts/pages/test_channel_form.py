"""The form of an alert channel, built from the settings of its kind."""

import re

import pytest

from brokers.alerts.models import Channel
from brokers.notifications.channels.address_guard import parse_networks
from brokers.notifications.channels.services import decrypt_settings
from dashboard.accounts.models import AuditEntry, Role
from tests.alerts.receivers import http_receiver
from tests.support.builders import make_user
from tests.support.warren.pages import Page, signed_in

pytestmark = pytest.mark.django_db
NEW, ORIGIN = "/settings/notifications/new", "https://warren.example.org"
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


@pytest.fixture
def admin():
    return signed_in(make_user("ada", Role.ADMINISTRATOR))


@pytest.fixture
def receiver(settings):
    settings.WARREN_NOTIFY_NETWORKS = parse_networks("127.0.0.1")
    with http_receiver() as receiver:
        yield receiver


def test_first_channel_asks_for_warrens_url(admin, receiver):
    browser = {"Referer": f"{ORIGIN}/settings/notifications", "Sec-Fetch-Site": "same-origin"}
    form = Page(admin.get(f"{NEW}?kind=webhook", headers=browser))
    assert form.fields("Save")["public_url"] == ORIGIN
    channel = {"name": "ops", "s-url": receiver.url}
    refused = form.press("Save", **channel, public_url="nowhere")
    assert "Enter a URL such as" in refused.text
    assert not Channel.objects.exists()

    channels = form.press("Save", **channel)
    assert "no links" not in channels.text
    admin.post(f"/settings/notifications/{Channel.objects.get().pk}/test")
    assert [request.json["link"] for request in receiver.requests] == [ORIGIN]
    assert AuditEntry.objects.filter(action="setup.set_public_url", who="ada", subject=ORIGIN).exists()
    assert "public_url" not in Page.open(admin, NEW).fields("Save")


def test_notifications_page_warns_if_warrens_url_was_left_blank(admin, receiver):
    Page.open(admin, NEW, kind="webhook").press("Save", name="ops", public_url="", **{"s-url": receiver.url})
    assert "Notifications have no links" in Page.open(admin, "/settings/notifications").text


def test_default_email_port_is_blank(admin):
    assert Page.open(admin, NEW, kind="email").fields("Save")["s-port"] == ""
    admin.post(f"{NEW}?kind=email", EMAIL | {"enabled": "", "s-port": ""})
    channel = Channel.objects.get()
    assert decrypt_settings(channel).effective_port == 587
    assert Page.open(admin, f"/settings/notifications/{channel.pk}").fields("Save")["s-port"] == ""
