"""Saving a channel checks whether it can send. Every channel here points at a server of the test itself."""

import re

import pytest

from brokers.alerts.models import Channel, Notification
from brokers.core.outbound_proxy.config import configure_proxy
from brokers.notifications.channels.address_guard import parse_networks
from brokers.notifications.channels.apprise.services import SERVICES
from dashboard.accounts.models import Role
from dashboard.install.checks.system_check import check_system_status
from tests.alerts.receivers import http_receiver, mail_receiver
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_user
from tests.support.servers.certificates import make_certificate, make_server_context
from tests.support.servers.network_servers import tinyproxy
from tests.support.warren.pages import Page, signed_in

pytestmark = [pytest.mark.gate, pytest.mark.django_db]
MAIL = {"host": "127.0.0.1", "security": "none", "from": "warren@example.org", "to": "ann@example.org"}
PUSHOVER = f"pover://{'u' * 30}@{'t' * 30}"


@pytest.fixture
def root():
    return make_user("root", Role.ADMINISTRATOR)


@pytest.fixture
def api(root, settings, tmp_path):
    settings.WARREN_NOTIFY_NETWORKS, settings.WARREN_DATA_DIR = parse_networks("127.0.0.1"), tmp_path
    settings.PUBLIC_URL = "https://warren.example.org"
    yield make_api_client(root)
    configure_proxy()


@pytest.fixture
def save(api):
    """Return a function that adds a channel through the API, and returns its warning."""

    def add_channel(kind: str, **settings) -> str:
        name = f"c{Channel.objects.count()}"
        saved = api.call("POST", "/alerts/channels", {"name": name, "kind": kind, "settings": settings})
        assert saved.status_code == 201, saved.text
        assert Channel.objects.filter(name=name).exists()
        assert not Notification.objects.exists()
        return " ".join(saved.json()["warnings"])

    return add_channel


def test_printed_setting_lets_the_channel_send(api, save, settings):
    settings.WARREN_NOTIFY_NETWORKS = parse_networks("10.20.0.0/16")
    with http_receiver() as receiver:
        warning = save("webhook", url=receiver.url)
        value = re.search(r"set WARREN_NOTIFY_NETWORKS=(\S+) and restart Warren\.$", warning)[1]
        assert value == "10.20.0.0/16,127.0.0.1/32"
        assert "hush" not in warning
        settings.WARREN_NOTIFY_NETWORKS = parse_networks(value)
        path = f"/alerts/channels/{Channel.objects.get().pk}"
        assert api.call("PATCH", path, {"settings": {}}).json()["warnings"] == []
        assert receiver.requests == []
        assert api.call("POST", f"{path}/test").json()["delivered"]
        assert len(receiver.requests) == 1


def test_settings_page_saves_the_channel_and_shows_the_setting(root):
    client = signed_in(root)
    with http_receiver() as receiver:
        form = Page.open(client, "/settings/notifications/new", kind="webhook")
        saved = form.press("Save", name="ops", enabled="1", **{"s-url": receiver.url})
    assert "Saved. The channel “ops” can’t send." in saved.text
    later = Page.open(client, "/settings/notifications").text
    assert re.search("Check failed: .* set WARREN_NOTIFY_NETWORKS=127.0.0.1/32 and restart Warren", later)
    assert Channel.objects.get().failing_since_ms is None


def test_disabled_channel_is_checked_when_it_is_enabled(api, refusing_url):
    body = {"name": "ops", "kind": "webhook", "settings": {"url": refusing_url}, "enabled": False}
    saved = api.call("POST", "/alerts/channels", body).json()
    assert saved["warnings"] == []
    (warning,) = api.call("PATCH", f"/alerts/channels/{saved['id']}", {"enabled": True}).json()["warnings"]
    assert warning.endswith("refused the connection. Check the URL's port, and that the receiver is running.")


def test_tls_errors_name_the_field(save, tmp_path):
    ca = make_certificate("ca", authority=True)
    tls = make_server_context(tmp_path, make_certificate("receiver", "127.0.0.1", signed_by=ca))
    with http_receiver(tls=tls) as secured, http_receiver() as plain:
        assert "into “CA certificates”" in save("webhook", url=f"https://127.0.0.1:{secured.port}")
        assert save("webhook", url=f"https://127.0.0.1:{secured.port}", ca_pem=ca.cert_pem) == ""
        assert "Start the URL with http://" in save("webhook", url=f"https://127.0.0.1:{plain.port}")
    assert secured.requests == plain.requests == []


def test_every_alertmanager_instance_is_checked(save, refusing_url):
    with http_receiver() as receiver:
        url = f"http://127.0.0.1:{receiver.port}"
        assert save("alertmanager", url=url) == ""
        assert f"{refusing_url.removeprefix('http://')} refused" in save("alertmanager", url=f"{url}\n{refusing_url}")
    assert receiver.requests == []


def test_mail_errors_name_the_field_and_no_mail_is_sent(save):
    with mail_receiver() as box:
        box.refuse = {"gone@example.org": "550 No such user", "grey@example.org": "450 Try later"}
        mail = MAIL | {"port": box.port}
        for change, advice in (
            ({"security": "starttls"}, "set “Encryption” to none to send unencrypted mail."),
            ({"security": "tls"}, "Set “Encryption” to starttls, or change “Port”."),
            ({"username": "watch", "password": "wrong"}, "Check “Username” and “Password”."),
            ({"to": "ann@example.org gone@example.org"}, "550 No such user. Check “To”, or enter “Username” and"),
        ):
            assert advice in save("email", **mail | change)
        for change in ({}, {"username": "watch", "password": "hush"}, {"to": "grey@example.org"}):
            assert save("email", **mail | change) == ""
    assert box.mails == []


@pytest.mark.filterwarnings("ignore:Requiring AUTH")
def test_mail_server_that_requires_tls_or_a_password_says_so(save, tmp_path):
    tls = make_server_context(tmp_path, make_certificate("mail", "127.0.0.1"))
    with mail_receiver(tls_context=tls, require_starttls=True) as box:
        assert save("email", **MAIL, port=box.port).endswith("Set “Encryption” to starttls.")
    with mail_receiver(auth_required=True) as box:
        assert save("email", **MAIL, port=box.port).endswith("Enter “Username” and “Password”.")


def test_chat_service_is_checked_without_a_notification(save, monkeypatch, refusing_url):
    with http_receiver() as receiver:
        monkeypatch.setitem(SERVICES, "pover", SERVICES["pover"]._replace(origin=f"http://127.0.0.1:{receiver.port}"))
        assert save("apprise", url=PUSHOVER) == ""
        configure_proxy(refusing_url)
        assert save("apprise", url=PUSHOVER).endswith("Check the proxy and WARREN_OUTBOUND_PROXY.")
    assert receiver.requests == []


@pytest.mark.slow
def test_proxy_errors_name_the_setting(save, settings, tmp_path):
    settings.WARREN_NOTIFY_NETWORKS = parse_networks("127.0.0.1 ::1")
    with tinyproxy(tmp_path, "ConnectPort 443") as proxy, http_receiver() as receiver:
        configure_proxy(f"http://127.0.0.1:{proxy.port}", "svc", "lan")
        unsafe = save("webhook", url=f"http://localhost:{receiver.port}")
        assert unsafe.endswith("set WARREN_OUTBOUND_PROXY_DOMAINS=lan,localhost and restart Warren.")
        refused = save("webhook", url=f"https://127.0.0.1:{receiver.port}")
        assert refused.endswith("set WARREN_OUTBOUND_NO_PROXY=svc,127.0.0.1 and restart Warren.")
        configure_proxy(f"http://127.0.0.1:{proxy.port}", "svc,127.0.0.1", "lan,localhost")
        assert save("webhook", url=f"http://localhost:{receiver.port}") == ""


@pytest.mark.parametrize("action", ["enable", "save a rule"])
def test_warning_ends_once_the_printed_setting_is_applied(api, root, save, settings, action):
    allowed, settings.WARREN_NOTIFY_NETWORKS = settings.WARREN_NOTIFY_NETWORKS, ()
    with http_receiver() as receiver:
        assert "WARREN_NOTIFY_NETWORKS" in save("webhook", url=receiver.url)
        settings.WARREN_NOTIFY_NETWORKS, channel = allowed, Channel.objects.get()
        if action == "enable":
            assert api.call("PATCH", f"/alerts/channels/{channel.pk}", {"enabled": True}).json()["warnings"] == []
        else:
            values = {"measure": "ready", "threshold": "5", "notify": channel.name}
            page = Page(signed_in(root).post("/alerts/rules/threshold", values, follow=True))
            assert "Saved" in page.text
            assert "can’t send" not in page.text
    assert Channel.objects.get().last_error == ""


def test_script_is_warned_that_notifications_have_no_links(save, settings):
    settings.PUBLIC_URL = ""
    with http_receiver() as receiver:
        assert save("webhook", url=receiver.url).startswith("Notifications have no links.")


def test_opsgenie_is_reported_as_deprecated(save, root, monkeypatch):
    with http_receiver() as receiver:
        for scheme in ("opsgenie", "jira"):
            monkeypatch.setitem(SERVICES, scheme, SERVICES[scheme]._replace(origin=f"http://127.0.0.1:{receiver.port}"))
        assert save("apprise", url=f"jira://{'a' * 32}") == ""
        warning = save("apprise", url=f"opsgenie://{'a' * 32}")
    assert "April 5, 2027" in warning
    assert "jira://" in warning
    channels = Page.open(signed_in(root), "/settings/notifications")
    assert channels.text.count(warning) == channels.follow("c1").text.count(warning) == 1
    [finding] = (one for one in check_system_status() if one.remedy == warning)
    assert (finding.detail, finding.is_warning) == ("c1 is deprecated.", True)


def test_passed_check_keeps_a_delivery_error(api, save):
    with http_receiver() as receiver:
        save("webhook", url=receiver.url)
        Channel.objects.update(last_ms=1, failing_since_ms=1, last_error="403 Forbidden")
        path = f"/alerts/channels/{Channel.objects.get().pk}"
        assert "403 Forbidden" in api.call("PATCH", path, {"enabled": True}).json()["warnings"][0]
