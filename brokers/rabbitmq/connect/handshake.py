"""Performs a standalone TLS handshake to inspect a server's protocol and certificate."""

import ssl
from dataclasses import dataclass, replace
from datetime import datetime

from cryptography import x509
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.x509.oid import NameOID

from brokers.core import clock
from brokers.rabbitmq.endpoint import Endpoint
from brokers.rabbitmq.errors import ErrorKind, TLSError, quote_name, truncate_as_single_line
from brokers.rabbitmq.http import tls
from brokers.rabbitmq.http.deadline_sockets import CALL, Address, connect_socket
from brokers.rabbitmq.http.network_errors import translate_network_error

# With TLS 1.3, a server rejects a missing client certificate only after the client has finished the handshake.
_AFTERTHOUGHT_S = 0.25


@dataclass(frozen=True, slots=True)
class Certificate:
    """A server's TLS certificate, possibly unverified. `names` lists the host names and IP addresses it covers."""

    subject: str
    issuer: str
    names: tuple[str, ...]
    self_signed: bool
    starts: datetime
    ends: datetime
    fingerprint: str

    def format_host_names(self) -> str:
        if not self.names:
            return "no host name"
        more = f" and {len(self.names) - 4} more" if len(self.names) > 4 else ""
        return truncate_as_single_line(", ".join(self.names[:4]), 200) + more


@dataclass(frozen=True, slots=True)
class Handshake:
    """A successful TLS handshake. `certificate` is None if the server's certificate couldn't be parsed."""

    protocol: str
    certificate: Certificate | None


def perform_tls_handshake(endpoint: Endpoint, addresses: list[Address], timeout: float) -> Handshake:
    """Perform a TLS handshake with the broker, without sending application data. Raises BrokerError.

    If verification fails, a second, unverified handshake reads the certificate for the error message. Each handshake
    can take up to `timeout` seconds.
    """
    try:
        return _attempt_handshake(endpoint, addresses, timeout)
    except TLSError as error:
        if error.kind not in {ErrorKind.TLS_EXPIRED, ErrorKind.TLS_WRONG_HOST, ErrorKind.TLS_UNTRUSTED}:
            raise
        try:
            certificate = _attempt_handshake(
                replace(endpoint, verify=False, client_cert_pem="", client_key_pem=""), addresses, timeout
            ).certificate
        except TLSError:
            raise error from None
        raise (add_certificate_details(error, certificate, endpoint) if certificate else error) from None


def add_certificate_details(error: TLSError, certificate: Certificate, endpoint: Endpoint) -> TLSError:
    """Return a more specific TLS error that includes certificate details, such as the expiry date."""
    address, now = endpoint.address, clock.now()
    if error.kind is ErrorKind.TLS_EXPIRED and certificate.ends < now:
        detail = f"The certificate of {address} expired on {certificate.ends:%Y-%m-%d}."
        return TLSError(error.kind, detail, error.remedy)
    if error.kind is ErrorKind.TLS_EXPIRED and certificate.starts > now:
        detail = f"The certificate of {address} is not valid until {certificate.starts:%Y-%m-%d %H:%M} UTC."
        return TLSError(error.kind, detail, error.remedy)
    if error.kind is ErrorKind.TLS_WRONG_HOST:
        named = next((name for name in certificate.names if "*" not in name), "")
        way = f"Enter {named} as the host" if named else "Use a host name that the certificate covers"
        return TLSError(
            error.kind,
            f"The certificate of {address} is for {certificate.format_host_names()}, not for {endpoint.host}.",
            f"{way}, or give the broker a certificate for {endpoint.host}.",
        )
    if error.kind is ErrorKind.TLS_UNTRUSTED and certificate.self_signed:
        return TLSError(
            error.kind,
            f"The certificate of {address} is self-signed and not trusted.",
            f"Compare its fingerprint (SHA-256 {certificate.fingerprint}) with the broker's certificate, then "
            f"paste it as the CA certificate: openssl s_client -connect {address} -showcerts",
        )
    if error.kind is ErrorKind.TLS_UNTRUSTED:
        who = "the CA that you entered" if endpoint.ca_pem else "a CA that this system trusts"
        return TLSError(
            error.kind,
            f"The certificate of {address} is signed by {quote_name(certificate.issuer)}, not by {who}.",
            f"Paste the CA certificate of {quote_name(certificate.issuer)}.",
        )
    return error


def _attempt_handshake(endpoint: Endpoint, addresses: list[Address], timeout: float) -> Handshake:
    context = tls.create_broker_tls_context(endpoint)
    CALL.begin(timeout, timeout)
    try:
        plain = connect_socket(addresses, timeout)
        try:
            secure = context.wrap_socket(plain, server_hostname=endpoint.host)
        except BaseException:
            plain.close()
            raise
        with secure:
            der = secure.getpeercert(binary_form=True)
            protocol = (secure.version() or "TLS").replace("TLSv", "TLS ")
            _wait_for_tls_alert(secure)
    except OSError as error:
        raise translate_network_error(error, endpoint.management_url, timeout) from error
    return Handshake(protocol, _parse_certificate(der) if der else None)


def _wait_for_tls_alert(secure: ssl.SSLSocket) -> None:
    secure.settimeout(_AFTERTHOUGHT_S)
    try:
        secure.recv(1)
    except TimeoutError, ConnectionError, ssl.SSLEOFError:
        return  # no alert, or the server closed the idle connection; later requests will show any problem


def _parse_certificate(der: bytes) -> Certificate | None:
    try:
        certificate = x509.load_der_x509_certificate(der)
        subject, issuer = _format_x509_name(certificate.subject), _format_x509_name(certificate.issuer)
        names = _list_subject_alt_names(certificate)
        starts, ends = certificate.not_valid_before_utc, certificate.not_valid_after_utc
    except ValueError, x509.UnsupportedGeneralNameType:
        return None
    fingerprint = certificate.fingerprint(SHA256()).hex(":").upper()
    return Certificate(subject, issuer, names, certificate.subject == certificate.issuer, starts, ends, fingerprint)


def _list_subject_alt_names(certificate: x509.Certificate) -> tuple[str, ...]:
    try:
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound:
        return ()
    return (*names.get_values_for_type(x509.DNSName), *map(str, names.get_values_for_type(x509.IPAddress)))


def _format_x509_name(name: x509.Name) -> str:
    common = name.get_attributes_for_oid(NameOID.COMMON_NAME) or name.get_attributes_for_oid(NameOID.ORGANIZATION_NAME)
    return truncate_as_single_line(str(common[0].value) if common else name.rfc4514_string(), 120)
