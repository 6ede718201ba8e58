"""A TLS handshake by itself, without a call: what was agreed on, the server's certificate, and why it failed."""

from __future__ import annotations

import ssl
from dataclasses import dataclass, replace
from datetime import UTC, datetime

from cryptography import x509
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.x509.oid import NameOID

from brokers.rabbitmq import tls
from brokers.rabbitmq.deadline_sockets import CALL, Address, connect
from brokers.rabbitmq.endpoint import Endpoint
from brokers.rabbitmq.errors import ErrorKind, TLSError, clipped, quoted
from brokers.rabbitmq.network_errors import explain

# With TLS 1.3 a server refuses a missing client certificate only after the client thinks that all is well.
_AFTERTHOUGHT_S = 0.25


@dataclass(frozen=True, slots=True)
class Certificate:
    """A certificate's own words, untrusted; `names` are the host names and addresses that it is for."""

    subject: str
    issuer: str
    names: tuple[str, ...]
    self_signed: bool
    starts: datetime
    ends: datetime
    fingerprint: str

    def days_left(self, now: datetime) -> int:
        """Return whole days until it expires; negative since it has."""
        return (self.ends - now).days

    def listed_names(self) -> str:
        """Return the names for a sentence."""
        if not self.names:
            return "no host name"
        more = f" and {len(self.names) - 4} more" if len(self.names) > 4 else ""
        return clipped(", ".join(self.names[:4]), 200) + more


@dataclass(frozen=True, slots=True)
class Handshake:
    """A handshake that stood. `certificate` is None where it can't be read."""

    protocol: str
    certificate: Certificate | None


def shake(endpoint: Endpoint, addresses: list[Address], timeout: float) -> Handshake:
    """Agree on TLS with the broker, within about twice `timeout` seconds. Raises BrokerError.

    Where the certificate is refused, it is looked at once more without a check and without anything sent, so that the
    error says what is wrong with it.
    """
    try:
        return _shake(endpoint, addresses, timeout)
    except TLSError as error:
        if error.kind not in {ErrorKind.TLS_EXPIRED, ErrorKind.TLS_WRONG_HOST, ErrorKind.TLS_UNTRUSTED}:
            raise
        try:
            certificate = _shake(
                replace(endpoint, verify=False, client_cert_pem="", client_key_pem=""), addresses, timeout
            ).certificate
        except TLSError:
            raise error from None
        raise (explained(error, certificate, endpoint) if certificate else error) from None


def explained(error: TLSError, certificate: Certificate, endpoint: Endpoint) -> TLSError:
    """Return the error with what the certificate says in its sentence and remedy. Pure."""
    address, now = endpoint.address, datetime.now(UTC)
    if error.kind is ErrorKind.TLS_EXPIRED and certificate.ends < now:
        sentence = f"The certificate of {address} expired on {certificate.ends:%Y-%m-%d}."
        return TLSError(error.kind, sentence, error.remedy)
    if error.kind is ErrorKind.TLS_EXPIRED and certificate.starts > now:
        sentence = f"The certificate of {address} is not valid until {certificate.starts:%Y-%m-%d %H:%M} UTC."
        return TLSError(error.kind, sentence, error.remedy)
    if error.kind is ErrorKind.TLS_WRONG_HOST:
        named = next((name for name in certificate.names if "*" not in name), "")
        way = f"Enter {named} as the host" if named else "Use a host name that the certificate covers"
        return TLSError(
            error.kind,
            f"The certificate of {address} is for {certificate.listed_names()}, not for {endpoint.host}.",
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
            f"The certificate of {address} is signed by {quoted(certificate.issuer)}, not by {who}.",
            f"Paste the CA certificate of {quoted(certificate.issuer)}.",
        )
    return error


def _shake(endpoint: Endpoint, addresses: list[Address], timeout: float) -> Handshake:
    context = tls.context(endpoint)
    CALL.begin(timeout, timeout)
    try:
        plain = connect(addresses, timeout)
        try:
            secure = context.wrap_socket(plain, server_hostname=endpoint.host)
        except BaseException:
            plain.close()
            raise
        with secure:
            der = secure.getpeercert(binary_form=True)
            protocol = (secure.version() or "TLS").replace("TLSv", "TLS ")
            _hear_afterthought(secure)
    except OSError as error:
        raise explain(error, endpoint.management_url, timeout) from error
    return Handshake(protocol, _certificate(der) if der else None)


def _hear_afterthought(secure: ssl.SSLSocket) -> None:
    secure.settimeout(_AFTERTHOUGHT_S)
    try:
        secure.recv(1)
    except (TimeoutError, ConnectionError, ssl.SSLEOFError):
        return  # nothing to say, or it hung up on our silence: the calls will tell


def _certificate(der: bytes) -> Certificate | None:
    """Return what a certificate says; None where it can't be read."""
    try:
        certificate = x509.load_der_x509_certificate(der)
        subject, issuer = _name(certificate.subject), _name(certificate.issuer)
        names = _hosts(certificate)
        starts, ends = certificate.not_valid_before_utc, certificate.not_valid_after_utc
    except (ValueError, x509.UnsupportedGeneralNameType):
        return None
    fingerprint = certificate.fingerprint(SHA256()).hex(":").upper()
    return Certificate(subject, issuer, names, certificate.subject == certificate.issuer, starts, ends, fingerprint)


def _hosts(certificate: x509.Certificate) -> tuple[str, ...]:
    try:
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound:
        return ()
    return (*names.get_values_for_type(x509.DNSName), *map(str, names.get_values_for_type(x509.IPAddress)))


def _name(name: x509.Name) -> str:
    common = name.get_attributes_for_oid(NameOID.COMMON_NAME) or name.get_attributes_for_oid(NameOID.ORGANIZATION_NAME)
    return clipped(str(common[0].value) if common else name.rfc4514_string(), 120)
