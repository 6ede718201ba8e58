"""Sends requests to identity providers on loopback that are down, slow, untrusted or send too much."""

from dataclasses import replace
from ipaddress import ip_address
from pathlib import Path

import pytest

from brokers.rabbitmq.http import deadline_sockets
from dashboard.accounts.sso import http
from dashboard.accounts.sso.http import ProviderDownError, ProviderSession, RejectedError, get_json
from tests.alerts.receivers import http_receiver, status
from tests.support.cases import all_cases
from tests.support.servers.certificates import make_certificate, make_server_context
from tests.support.simulated import misbehaving as bad

HUGE = 200 * 1024 * 1024
DOCUMENT = {"issuer": "x"}


def test_rate_limit_and_server_error_count_as_an_outage() -> None:
    with http_receiver() as provider, ProviderSession() as session:
        for code, error in ((429, ProviderDownError), (500, ProviderDownError), (400, RejectedError)):
            provider.answer = status(code)
            with pytest.raises(error, match=f"HTTP {code}"):
                session.post(provider.url, data={"grant_type": "refresh_token"})


@pytest.mark.parametrize("scheme", ["http", "https"])
def test_slow_provider_is_abandoned_at_the_deadline(
    scheme: str, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setattr(http, "LIMITS", replace(http.LIMITS, total=0.5))
    pair = make_certificate("provider", "127.0.0.1")
    (tmp_path / "ca.pem").write_text(pair.cert_pem)
    monkeypatch.setenv("REQUESTS_CA_BUNDLE", str(tmp_path / "ca.pem"))
    tls = make_server_context(tmp_path, pair) if scheme == "https" else None
    for behaviour in (bad.drip_headers, bad.drip_body):
        with (
            bad.misbehaving_server(behaviour, tls=tls) as provider,
            pytest.raises(ProviderDownError, match="is not responding"),
        ):
            get_json(provider.url, "key set")
        assert provider.sent < 300


@all_cases(
    "behaviour",
    [
        bad.flood_with_length(HUGE),
        bad.flood_without_length(HUGE),
        bad.flood_without_length(HUGE, 302, Location="/next"),
        bad.gzip_bomb(16 << 20),
        bad.gzip_bomb(16 << 20, 302, Location="/next"),
    ],
)
def test_oversized_response_is_not_read(behaviour: bad.Behaviour) -> None:
    with (
        bad.misbehaving_server(behaviour) as provider,
        pytest.raises(ProviderDownError, match=r"too large.*4,194,304 bytes"),
    ):
        get_json(provider.url, "key set")
    assert provider.paths == ["/"]
    assert provider.sent < HUGE / 4


def test_only_get_follows_a_redirect_and_leaves_its_token_behind() -> None:
    with (
        bad.misbehaving_server(bad.respond_with_gzip(b'{"issuer": "x"}')) as other,
        bad.misbehaving_server(bad.respond_with("", 307, Location=other.url)) as provider,
    ):
        assert get_json(provider.url, "userinfo response", "hush") == DOCUMENT
        with ProviderSession() as session, pytest.raises(RejectedError, match="HTTP 307"):
            session.post(provider.url)
    assert "hush" in provider.requests[0].head
    [request] = other.requests
    assert "hush" not in request.head


@all_cases("location", ["http://[", "http://127.0.0.1:99999/", "file:///hush"])
def test_invalid_redirect_counts_as_an_outage(location: str) -> None:
    with bad.misbehaving_server(bad.respond_with("", 302, Location=location)) as provider:
        with pytest.raises(ProviderDownError, match="is not responding"):
            get_json(provider.url, "key set")
        assert provider.paths == ["/"]


def test_metadata_address_is_never_called(monkeypatch: pytest.MonkeyPatch) -> None:
    # The test's own server stands in for a metadata service.
    monkeypatch.setattr(deadline_sockets, "_CREDENTIALS", {ip_address("127.0.0.1")})
    with bad.misbehaving_server(bad.respond_with(DOCUMENT)) as provider, pytest.raises(ProviderDownError):
        get_json(provider.url, "key set")
    assert provider.requests == []


def test_certificate_must_be_in_the_ca_bundle_and_match_the_host(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    ca = make_certificate("ca", authority=True)
    tls = make_server_context(tmp_path, make_certificate("provider", "127.0.0.1", signed_by=ca))
    (tmp_path / "right.pem").write_text(ca.cert_pem)
    (tmp_path / "wrong.pem").write_text(make_certificate("other", authority=True).cert_pem)
    with bad.misbehaving_server(bad.respond_with(DOCUMENT), tls=tls) as provider:
        for bundle, host in (("wrong.pem", "127.0.0.1"), ("missing.pem", "127.0.0.1"), ("right.pem", "localhost")):
            monkeypatch.setenv("REQUESTS_CA_BUNDLE", str(tmp_path / bundle))
            with pytest.raises(ProviderDownError, match="REQUESTS_CA_BUNDLE"):
                get_json(f"https://{host}:{provider.port}", "key set")
        assert provider.requests == []
        assert get_json(provider.url, "key set") == DOCUMENT


@pytest.mark.parametrize("scheme", ["http", "https"])
def test_proxy_from_the_environment_gets_its_credentials(
    scheme: str, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    pair = make_certificate("proxy", "127.0.0.1")
    (tmp_path / "ca.pem").write_text(pair.cert_pem)
    monkeypatch.setenv("REQUESTS_CA_BUNDLE", str(tmp_path / "ca.pem"))
    monkeypatch.setenv("no_proxy", "example.org")
    tls = make_server_context(tmp_path, pair) if scheme == "https" else None
    with bad.misbehaving_server(bad.respond_with("", 403), tls=tls) as proxy, http_receiver() as provider:
        monkeypatch.setenv("https_proxy", f"{scheme}://me:hush@127.0.0.1:{proxy.port}")
        with pytest.raises(ProviderDownError, match=r"^(?!.*hush)"):
            get_json(f"https://127.0.0.1:{provider.port}", "key set")
    assert proxy.paths == [f"127.0.0.1:{provider.port}"]
    assert "Proxy-Authorization: Basic bWU6aHVzaA==" in proxy.requests[0].head
