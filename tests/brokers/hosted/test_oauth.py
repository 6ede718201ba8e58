"""Token requests, the token cache, and the settings for OAuth 2 and certificate sign-in."""

import json
import ssl
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl

import pytest

from brokers.rabbitmq.amqp.address import build_address_from_url
from brokers.rabbitmq.amqp.sasl import choose_sasl_login
from brokers.rabbitmq.connect.handshake import perform_tls_handshake
from brokers.rabbitmq.endpoint import Endpoint
from brokers.rabbitmq.errors import BrokerError, ErrorKind
from brokers.rabbitmq.http.client import Client, get_token_cache
from brokers.rabbitmq.http.deadline_sockets import resolve_host
from brokers.rabbitmq.http.oauth import OAuthClient, TokenError, request_token
from brokers.rabbitmq.http.token_cache import Token, TokenCache
from brokers.registry import services
from brokers.registry.settings import BrokerInput, build_endpoint, load_broker_settings
from dashboard.cluster.actions import broker_form as form
from tests.brokers.hosted.secured_broker import create_private_ca
from tests.support.cases import all_cases
from tests.support.simulated import misbehaving as server

CLIENT = OAuthClient("https://login.example/token", "warren", "s3cret", "a b", "audience=rabbitmq")
STORED = BrokerInput(
    name="shop",
    management_url="https://rabbit.example",
    oauth_url=CLIENT.url,
    oauth_client_id=CLIENT.client_id,
    oauth_client_secret=CLIENT.secret,
)


class Issuer:
    """Issues numbered 60-second tokens to a cache, on a clock that the test sets."""

    def __init__(self, clock) -> None:
        self.clock, self.requests, self.is_down = clock, 0, False
        self.cache = TokenCache(self._issue)

    def _issue(self) -> Token:
        self.requests += 1
        if self.is_down:
            raise TokenError(ErrorKind.OAUTH_PROVIDER, "The provider is down.", "")
        return Token(f"token-{self.requests}", 60)

    def get_at(self, second: float) -> str:
        """Get a token, and wait for the background renewal that this may start."""
        self.clock.freeze(round((1000 + second) * 1000))
        token = self.cache.get()
        self.cache.replace_rejected_token("")
        return token


def test_token_is_renewed_halfway_through_its_lifetime(clock) -> None:
    issuer = Issuer(clock)
    assert [issuer.get_at(second)[-1] for second in (0, 29, 31, 32, 500)] == ["1", "1", "1", "2", "3"]


def test_cached_token_is_used_while_the_provider_is_down(clock) -> None:
    issuer = Issuer(clock)
    issuer.get_at(0)
    issuer.is_down = True
    assert {issuer.get_at(second) for second in (31, 32, 59)} == {"token-1"}
    for second in (60, 61):
        with pytest.raises(TokenError, match="is down"):
            issuer.get_at(second)
    assert issuer.requests == 3
    issuer.is_down = False
    assert issuer.get_at(63) == "token-4"


def test_rejected_token_is_replaced_at_most_once_a_minute(monkeypatch: pytest.MonkeyPatch, clock) -> None:
    tokens = iter(["old", "new"])
    rejected = server.respond_with({"error": "not_authorized", "reason": "Not_Authorized"}, 401)
    with server.misbehaving_server(rejected) as broker:
        settings = build_endpoint(replace(STORED, management_url=broker.url, oauth_url=f"{broker.url}/token"))
        cache = get_token_cache(settings.oauth_client)
        monkeypatch.setattr(cache, "_fetch", lambda: Token(next(tokens), 3600))
        with Client(settings) as client:
            for second in (1, 30, 62, 63):
                clock.freeze(second * 1000)
                assert client.get(f"{broker.url}/api/whoami").status == 401
        assert (len(broker.paths), cache.latest) == (5, "new")


def test_client_secret_is_posted_if_basic_auth_is_refused() -> None:
    def post(headers: Mapping[str, str], body: bytes) -> tuple[int, bytes]:
        sent = dict(parse_qsl(body.decode()))
        assert sent.items() >= {"grant_type": "client_credentials", "scope": "a b", "audience": "rabbitmq"}.items()
        if "Authorization" in headers or sent["client_secret"] != CLIENT.secret:
            return 401, b'{"error": "invalid_client"}'
        return 200, b'{"access_token": "abc", "expires_in": "3599"}'

    assert request_token(CLIENT, post) == Token("abc", 3599)


@all_cases(
    ("status", "response", "message"),
    [
        (200, [], "has no access token"),
        (200, {"access_token": "a\r\nb"}, "has no access token"),
        (404, "<html>", "returned HTTP 404"),
        (429, {}, "returned HTTP 429"),
        (400, {"error": "invalid_scope", "error_description": "no s3cret"}, "“warren”: no … (invalid_scope)."),
    ],
)
def test_identity_provider_errors_are_explained(status: int, response: Any, message: str) -> None:
    with pytest.raises(TokenError) as raised:
        request_token(CLIENT, lambda *_: (status, json.dumps(response).encode()))
    assert message in raised.value.detail


def test_oauth_token_is_used_only_for_the_monitoring_user() -> None:
    settings = build_endpoint(replace(STORED, acting_username="mover", acting_password="x"))
    assert settings.uses_token
    assert not settings.with_prometheus_credentials().uses_token
    assert not settings.with_management_user().uses_token


@pytest.mark.django_db
@all_cases(
    ("change", "field"),
    [
        ({"oauth_url": "https://login.example/other-tenant/token"}, "oauth_client_secret"),
        ({"management_url": "https://other.example"}, "oauth_client_secret"),
        ({"oauth_scope": "api://billing/.default"}, "oauth_client_secret"),
        ({"oauth_parameters": "audience=billing"}, "oauth_client_secret"),
        ({"amqp_urls": ["amqps://other.example"]}, "oauth_client_secret"),
        ({"oauth_url": "https://id:secret@login.example/token"}, "oauth_url"),
        ({"oauth_url": "login.example/token"}, "oauth_url"),
        ({"oauth_url": ""}, "oauth_url"),
        ({"oauth_client_id": ""}, "oauth_client_id"),
        ({"oauth_parameters": "audience"}, "oauth_parameters"),
        ({"oauth_parameters": "client_secret=x"}, "oauth_parameters"),
        ({"oauth_ca_pem": "text"}, "oauth_ca_pem"),
        ({"amqp_external": True}, "amqp_external"),
    ],
)
def test_invalid_change_is_refused(change: dict[str, Any], field: str) -> None:
    assert field in form.validate_settings(form.merge_settings(STORED, change), STORED)


@pytest.mark.django_db
def test_switching_to_a_password_clears_the_oauth_settings() -> None:
    entered = form.merge_settings(
        STORED, {"oauth_scope": "rabbitmq.tag:monitoring", "oauth_client_secret": CLIENT.secret}
    )
    assert form.validate_settings(entered, STORED) == {}
    assert load_broker_settings(services.add_broker(entered.broker)) == entered.broker
    assert form.has_new_url(STORED, replace(STORED, oauth_url=f"{CLIENT.url}?p=b2c"))
    by_password = form.merge_settings(entered.broker, {"username": "watch", "password": "x"}).broker
    assert by_password == BrokerInput(name="shop", management_url=STORED.management_url, username="watch", password="x")


def test_client_certificate_is_suggested_if_passwords_are_unsupported() -> None:
    address = build_address_from_url(Endpoint("http://rabbit.example", "watch", "x"), "amqp://rabbit.example:5672", "/")
    with pytest.raises(BrokerError, match="offers only EXTERNAL") as raised:
        choose_sasl_login(address, ["EXTERNAL"])
    assert "select “Sign in to AMQP with the client certificate”" in raised.value.remedy


def test_ca_without_key_usage_extension_is_trusted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    create = ssl.create_default_context

    def create_strict(**options: Any) -> ssl.SSLContext:
        context = create(**options)
        context.verify_flags |= ssl.VERIFY_X509_STRICT
        return context

    monkeypatch.setattr(ssl, "create_default_context", create_strict)
    create_private_ca(tmp_path)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "server.pem", tmp_path / "server.key")
    with server.misbehaving_server(server.respond_with({}), tls=context) as broker:
        settings = Endpoint(f"https://127.0.0.1:{broker.port}", ca_pem=(tmp_path / "ca.pem").read_text())
        assert (
            perform_tls_handshake(settings, resolve_host("127.0.0.1", broker.port, 30), 30).certificate.issuer
            == "Shop-CA"
        )
