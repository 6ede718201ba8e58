"""Tests for TLS failures and their remedies, using real handshakes with generated certificates."""

import ssl
from dataclasses import replace
from pathlib import Path

import pytest

from brokers.rabbitmq.connect import check
from brokers.rabbitmq.connect.verdicts import CheckStatus, ConnectionCheck
from brokers.rabbitmq.endpoint import Endpoint
from brokers.rabbitmq.errors import BadEndpointError, BrokerError, ErrorKind
from brokers.rabbitmq.http import tls
from brokers.rabbitmq.http.session import Limits
from brokers.rabbitmq.management.client import Management
from tests.support.cases import all_cases
from tests.support.servers.certificates import CertificatePair, make_certificate, make_server_context
from tests.support.simulated import misbehaving as server
from tests.support.simulated.misbehaving import misbehaving_server

LIMITS = Limits(connect=3, read=3, total=4)
AUTHORITY = make_certificate("Burrow Test CA", authority=True)
OTHER = make_certificate("Somebody Else's CA", authority=True)
GOOD = make_certificate("rabbit", "127.0.0.1", "localhost", signed_by=AUTHORITY)
CLIENT = make_certificate("warren", signed_by=AUTHORITY)


def connect_to_tls_server(
    folder: Path, pair: CertificatePair, *, clients_of: CertificatePair | None = None, **fields: object
) -> tuple[BrokerError | None, ConnectionCheck]:
    """Call a TLS server and test the connection to it. Return the call's error and the check's TLS step."""
    with misbehaving_server(
        server.respond_with({"name": "watch"}), tls=make_server_context(folder, pair, clients_of=clients_of)
    ) as up:
        endpoint = replace(Endpoint(up.url, username="watch", ca_pem=AUTHORITY.cert_pem), **fields)
        error = None
        try:
            with Management(endpoint, LIMITS) as management:
                management.whoami()
        except BrokerError as failed:
            error = failed
        step = next(step for step in check.run_connection_test(endpoint) if step.name == "TLS")
    return error, step


def test_connects_to_server_with_a_trusted_ca(tmp_path: Path) -> None:
    error, step = connect_to_tls_server(tmp_path, GOOD)
    assert error is None
    assert step.verdict is CheckStatus.OK
    assert "TLS 1.3. The certificate is for localhost, 127.0.0.1, signed by “Burrow Test CA”" in step.detail


@pytest.mark.parametrize(
    ("pair", "kind", "detail", "remedy"),
    [
        (
            make_certificate("rabbit", "127.0.0.1", signed_by=AUTHORITY, days=(-40, -10)),
            ErrorKind.TLS_EXPIRED,
            "expired on 2",
            "Renew the certificate",
        ),
        (
            make_certificate("rabbit", "127.0.0.1", signed_by=AUTHORITY, days=(3, 40)),
            ErrorKind.TLS_EXPIRED,
            "is not valid until 2",
            "clocks",
        ),
        (
            make_certificate("rabbit", "rabbit.example", "*.example", signed_by=AUTHORITY),
            ErrorKind.TLS_WRONG_HOST,
            "is for rabbit.example, *.example, not for 127.0.0.1",
            "Enter rabbit.example as the host",
        ),
        (
            make_certificate("rabbit", "127.0.0.1", signed_by=OTHER),
            ErrorKind.TLS_UNTRUSTED,
            "is signed by “Somebody Else's CA”, not by the CA that you entered",
            "Paste the CA certificate of “Somebody Else's CA”",
        ),
        (
            make_certificate("rabbit", "127.0.0.1"),
            ErrorKind.TLS_UNTRUSTED,
            "is self-signed",
            "(SHA-256 ",
        ),
    ],
    ids=["expired", "not yet", "wrong host", "unknown authority", "self-signed"],
)
def test_invalid_certificate_has_a_specific_error(
    tmp_path: Path, pair: CertificatePair, kind: ErrorKind, detail: str, remedy: str
) -> None:
    error, step = connect_to_tls_server(tmp_path, pair)
    assert error is not None
    assert error.kind is kind
    assert error.remedy
    assert step.verdict is CheckStatus.CRITICAL
    assert detail in step.detail
    assert remedy in step.remedy


def test_warns_before_a_certificate_expires(tmp_path: Path) -> None:
    _, step = connect_to_tls_server(
        tmp_path, make_certificate("rabbit", "127.0.0.1", signed_by=AUTHORITY, days=(-9, 6))
    )
    assert step.verdict is CheckStatus.WARNING
    assert "It expires in 5 days." in step.detail


def test_certificate_is_inspected_even_without_verification(tmp_path: Path) -> None:
    error, step = connect_to_tls_server(tmp_path, make_certificate("rabbit", "127.0.0.1"), verify=False)
    assert error is None
    assert step.verdict is CheckStatus.WARNING
    assert "could intercept the password. Verification would fail: " in step.detail
    assert "is self-signed" in step.detail
    _, step = connect_to_tls_server(tmp_path, GOOD, verify=False)
    assert "but the certificate is valid" in step.detail
    assert "Enable “Verify" in step.remedy


def test_authenticates_with_a_client_certificate(tmp_path: Path) -> None:
    error, step = connect_to_tls_server(
        tmp_path, GOOD, clients_of=AUTHORITY, client_cert_pem=CLIENT.cert_pem, client_key_pem=CLIENT.key_pem
    )
    assert error is None
    assert step.verdict is CheckStatus.OK


def test_reports_missing_or_rejected_client_certificate(tmp_path: Path) -> None:
    error, step = connect_to_tls_server(tmp_path, GOOD, clients_of=AUTHORITY)
    assert error is not None
    # The call may find the connection closed before it reads why; the check listens first.
    assert error.kind in {ErrorKind.TLS_CLIENT_CERTIFICATE, ErrorKind.RESET}
    assert "client certificate" in error.remedy
    assert step.verdict is CheckStatus.CRITICAL
    assert "requires a client certificate" in step.remedy
    stranger = make_certificate("warren", signed_by=OTHER)
    error, step = connect_to_tls_server(
        tmp_path, GOOD, clients_of=AUTHORITY, client_cert_pem=stranger.cert_pem, client_key_pem=stranger.key_pem
    )
    assert error is not None
    assert error.kind in {ErrorKind.TLS_CLIENT_CERTIFICATE, ErrorKind.RESET}
    assert "does not accept the client certificate" in step.detail


def test_reports_http_and_https_mismatch(tmp_path: Path) -> None:
    with misbehaving_server(server.respond_with("Bad Request", 400), hears=b"") as plain:
        endpoint = Endpoint(plain.url.replace("http:", "https:"))
        with Management(endpoint, LIMITS) as management, pytest.raises(BrokerError) as raised:
            management.whoami()
    assert raised.value.kind is ErrorKind.TLS_NOT_SPOKEN
    assert "Use http://, or" in raised.value.remedy
    with misbehaving_server(server.respond_with({"name": "watch"}), tls=make_server_context(tmp_path, GOOD)) as secure:
        endpoint = Endpoint(secure.url.replace("https:", "http:"))
        with Management(endpoint, LIMITS) as management, pytest.raises(BrokerError) as raised:
            management.whoami()
    assert "whether it requires https://" in raised.value.remedy


def test_no_credentials_are_sent_to_an_untrusted_server(tmp_path: Path) -> None:
    stranger = make_certificate("rabbit", "127.0.0.1")
    with misbehaving_server(server.respond_with({"name": "watch"}), tls=make_server_context(tmp_path, stranger)) as up:
        endpoint = Endpoint(up.url, username="watch", password="kept-to-itself", ca_pem=AUTHORITY.cert_pem)
        list(check.run_connection_test(endpoint))
        assert up.requests == []


@all_cases(
    ("fields", "words"),
    [
        ({"ca_pem": "as PEM"}, "The CA certificate can't be used"),
        ({"ca_pem": GOOD.key_pem}, "The CA certificate can't be used"),
        ({"client_cert_pem": CLIENT.cert_pem}, "The client certificate and key can't be used"),
        (
            {"client_cert_pem": CLIENT.cert_pem, "client_key_pem": GOOD.key_pem},
            "The client certificate and key can't be used",
        ),
    ],
)
def test_unusable_certificate_or_key_is_rejected(fields: dict[str, str], words: str) -> None:
    with pytest.raises(BadEndpointError, match=words) as raised:
        tls.create_broker_tls_context(Endpoint("https://127.0.0.1:1", **fields))
    assert "PRIVATE KEY" not in f"{raised.value.detail}{raised.value!r}"


def test_certificates_are_verified_by_default() -> None:
    made = tls.create_broker_tls_context(Endpoint("https://127.0.0.1:1"))
    assert (made.verify_mode, made.check_hostname) == (ssl.CERT_REQUIRED, True)
