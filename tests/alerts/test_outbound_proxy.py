"""Sends every kind of outgoing request through a real tinyproxy to receivers on loopback."""

import socket
from dataclasses import replace
from ipaddress import ip_address

import pytest
from apprise.plugins.pushover import NotifyPushover

from brokers.core.outbound_proxy.config import NO_PROXY, PROXY, TRUSTED_DOMAINS, configure_proxy, get_proxy_for
from brokers.notifications.channels import outgoing
from brokers.notifications.channels.address_guard import parse_networks
from brokers.notifications.channels.alertmanager import Alertmanager
from brokers.notifications.channels.apprise import transport
from brokers.notifications.channels.apprise.channel import Service
from brokers.notifications.channels.base import DeliveryError
from brokers.notifications.channels.webhook.channel import Webhook
from brokers.notifications.message import Message
from brokers.rabbitmq.endpoint import Endpoint
from brokers.rabbitmq.http import deadline_sockets
from brokers.rabbitmq.http.client import Client, get_token_cache
from brokers.rabbitmq.http.oauth import OAuthClient, TokenError
from dashboard.accounts.sso.claims import SsoError
from dashboard.accounts.sso.http import ProviderSession
from dashboard.audit_log.transports import SerializedEntry, send_lines
from dashboard.core.config.audit_destination import parse_destination
from dashboard.problems.system.heartbeat import beat
from tests.alerts.receivers import http_receiver, status
from tests.support.servers.certificates import make_certificate, make_server_context
from tests.support.servers.network_servers import tinyproxy
from tests.support.simulated import misbehaving as bad

pytestmark = pytest.mark.django_db

FIRING, RESOLVED = (
    Message(kind, "Backlog", 1, ("orders",), 1, "critical", "Rule", "shop") for kind in ("firing", "resolved")
)
SENDERS = ("webhook", "alertmanager", "apprise", "jira", "heartbeat", "audit", "oidc", "oauth")
both_schemes = pytest.mark.parametrize("scheme", ["http", "https"])


@pytest.fixture(autouse=True)
def _reset_proxy():
    yield
    configure_proxy()


@pytest.fixture
def proxy(tmp_path):
    with tinyproxy(tmp_path, "BasicAuth warren pass-hush") as server:
        configure_proxy(build_url(server))
        yield server


def build_url(proxy) -> str:
    return f"http://warren:pass%2Dhush@127.0.0.1:{proxy.port}"


@pytest.fixture
def receiver(scheme, tmp_path, monkeypatch, settings):
    settings.WARREN_NOTIFY_NETWORKS, settings.WARREN_DATA_DIR = parse_networks("127.0.0.1 ::1"), tmp_path
    ca = make_certificate("ca", authority=True)
    (tmp_path / "ca.pem").write_text(ca.cert_pem)
    for name in ("SSL_CERT_FILE", "REQUESTS_CA_BUNDLE"):
        monkeypatch.setenv(name, str(tmp_path / "ca.pem"))
    context = make_server_context(tmp_path, make_certificate("receiver", "127.0.0.1", "localhost", signed_by=ca))
    with http_receiver(tls=context if scheme == "https" else None) as server:
        server.answer = status(200, b'{"access_token": "t"}')
        yield server


@pytest.fixture
def send(scheme, receiver, settings, monkeypatch, caplog):
    """Return a function that sends one request, and returns what Warren reports about it."""

    def send_request(sender: str, host: str = "127.0.0.1") -> str:
        url = settings.WARREN_HEARTBEAT_URL = f"{scheme}://{host}:{receiver.port}/in"
        monkeypatch.setattr(NotifyPushover, "notify_url", url)
        monkeypatch.setattr(transport, "_JIRA", url)
        assert RESOLVED.is_resolved  # Otherwise, Apprise would send to Jira's own URL.
        caplog.clear()
        senders = {
            "webhook": lambda: Webhook(url=url).send(FIRING, "k"),
            "alertmanager": lambda: Alertmanager(url=url).send(FIRING, "k"),
            "apprise": lambda: Service(url=f"pover://{'u' * 30}@{'t' * 30}").send(FIRING, ""),
            "jira": lambda: Service(url=f"jira://{'a' * 32}").send(RESOLVED, ""),
            "heartbeat": lambda: beat() or caplog.text,
            "audit": lambda: send_lines(parse_destination(url), [SerializedEntry("", b"{}")]),
            "oidc": lambda: ProviderSession().post(url, data="a"),
            "oauth": lambda: get_token_cache.__wrapped__(OAuthClient(url, "id", "secret")).get(),
        }
        try:
            return str(senders[sender]())
        except (DeliveryError, SsoError, TokenError) as error:
            return str(error)

    return send_request


@pytest.mark.slow
@both_schemes
def test_every_sender_uses_the_proxy_and_its_exceptions(proxy, receiver, send, monkeypatch, scheme):
    monkeypatch.setenv("no_proxy", "*")
    for number, sender in enumerate(SENDERS, 1):
        result = send(sender)
        assert (len(receiver.requests), proxy.log.count("Request (file")) == (number, number), (sender, result)
    with Client(Endpoint(url := f"{scheme}://127.0.0.1:{receiver.port}")) as broker:
        assert broker.request("POST", url, body=b"{}").status == 200

    monkeypatch.setenv("no_proxy", "example.org")
    monkeypatch.setenv(f"{scheme}_proxy", build_url(proxy))
    configure_proxy(build_url(proxy), "127.0.0.0/8")
    for sender in SENDERS:
        send(sender)
    assert (len(receiver.requests), proxy.log.count("Request (file")) == (2 * len(SENDERS) + 1, len(SENDERS))
    assert not any("Proxy-Authorization" in request.headers for request in receiver.requests)
    assert {request.headers["Host"] for request in receiver.requests} == {f"127.0.0.1:{receiver.port}"}


@pytest.mark.slow
@both_schemes
def test_standard_variables_apply_without_the_setting(proxy, send, monkeypatch, scheme):
    configure_proxy()
    monkeypatch.setenv("no_proxy", "example.org")
    monkeypatch.setenv(f"{scheme}_proxy", build_url(proxy))
    for sender in SENDERS:
        before = proxy.log.count("Request (file")
        send(sender)
        assert proxy.log.count("Request (file") - before == (sender in {"apprise", "jira", "oidc"})


@pytest.mark.slow
@both_schemes
def test_proxy_failures_are_named_without_the_password(proxy, receiver, send, caplog, scheme):
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        for url, reason in (
            (f"http://127.0.0.1:{proxy.port}", "requires valid credentials"),
            # Without a tunnel, tinyproxy's 401 or reset for a wrong password could be the receiver's response.
            (f"http://warren:hush@127.0.0.1:{proxy.port}", "valid credentials" if scheme == "https" else ""),
            (f"http://warren:hush@127.0.0.1:{closed.getsockname()[1]}", f"not responding. Check the proxy and {PROXY}"),
        ):
            configure_proxy(url)
            for sender in SENDERS:
                result = send(sender)
                assert reason in result, sender
                assert "hush" not in result + caplog.text
    assert not receiver.requests


@pytest.mark.slow
@pytest.mark.parametrize("scheme", ["https"])
def test_certificate_is_verified_inside_the_tunnel(proxy, receiver, send, tmp_path):
    (tmp_path / "ca.pem").write_text(make_certificate("other", authority=True).cert_pem)
    for sender in SENDERS:
        assert "The proxy" not in send(sender)
    assert (proxy.log.count("Request (file"), receiver.requests) == (len(SENDERS), [])


@pytest.mark.slow
@both_schemes
def test_address_guard_applies_behind_the_proxy(proxy, send, settings, monkeypatch):
    configure_proxy(build_url(proxy), domains="*")
    settings.WARREN_NOTIFY_NETWORKS = ()
    for host in ("127.0.0.1", "127.0.0.1.", "localhost"):
        assert "WARREN_NOTIFY_NETWORKS" in send("webhook", host)
    # The test's own receiver stands in for a metadata service.
    monkeypatch.setattr(deadline_sockets, "_CREDENTIALS", {ip_address("127.0.0.1")})
    settings.WARREN_NOTIFY_NETWORKS = parse_networks("127.0.0.1")
    for sender in ("webhook", "apprise", "oauth"):
        assert "cloud metadata service" in send(sender)
    assert "is not responding" in send("oidc")
    assert "Request (file" not in proxy.log


@pytest.mark.slow
@both_schemes
def test_name_that_only_the_proxy_resolves_must_be_allowed(proxy, receiver, send, monkeypatch, scheme):
    assert (TRUSTED_DOMAINS in send("webhook", "localhost")) == (scheme == "http")
    receiver.requests.clear()
    resolve = socket.getaddrinfo
    monkeypatch.setattr(socket, "getaddrinfo", lambda *a, **k: resolve(*a, **k | {"flags": socket.AI_NUMERICHOST}))
    for sender in SENDERS:
        assert (TRUSTED_DOMAINS in send(sender, "localhost")) == (sender in {"webhook", "alertmanager"})
    assert len(receiver.requests) == len(SENDERS) - 2
    configure_proxy(build_url(proxy), domains="localhost")
    assert "returned 200" in send("webhook", "localhost")


@pytest.mark.parametrize("scheme", ["https"])
def test_slow_tunnel_is_abandoned_at_the_deadline(send, monkeypatch):
    monkeypatch.setattr(outgoing, "LIMITS", replace(outgoing.LIMITS, total=0.5))
    with bad.misbehaving_server(bad.drip_headers) as slow:
        configure_proxy(slow.url)
        for sender in ("webhook", "apprise"):
            assert f"not responding. Check the proxy and {PROXY}" in send(sender)
    assert slow.sent < 300


def test_exceptions_match_whole_labels_and_networks():
    proxy = configure_proxy("http://me:hush@proxy:3128/", "Example.org, .svc *.lan,10.0.0.0/8 [::1]")
    assert "hush" not in repr(proxy)
    for host in ("example.org", "a.EXAMPLE.org.:8443", "am.svc", "x.lan", "10.1.2.3", "[::1]"):
        assert get_proxy_for(f"https://{host}/") is None
    for host in ("notexample.org", "example.org.test", "192.0.2.1"):
        assert get_proxy_for(f"https://{host}/") is proxy


def test_invalid_settings_are_refused_without_the_password():
    for url in ("me:hush@p:1", "https://me:hush@p:1", "socks5://p:1", "http://me:hush/x@p:1", "http://me:1#hush@p:1"):
        with pytest.raises(ValueError, match=r"^(?!.*hush).*http://HOST:PORT"):
            configure_proxy(url)
    with pytest.raises(ValueError, match=f"Entry 2 in {NO_PROXY}"):
        configure_proxy("http://p:1", "a.org,https://b.org")
