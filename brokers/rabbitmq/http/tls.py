"""Builds TLS contexts from PEM text, and converts TLS failures to readable errors."""

import re
import ssl
import tempfile
from pathlib import Path

from brokers.rabbitmq.endpoint import Endpoint
from brokers.rabbitmq.errors import BadEndpointError, ErrorKind, TLSError, truncate_as_single_line
from brokers.rabbitmq.http.deadline_sockets import DeadlineSSLSocket

_PEM_BLOCK = re.compile(r"-----BEGIN .*?(?:-----END [A-Z0-9 ]+-----|\Z)", re.DOTALL)
# OpenSSL's X509_V_ERR codes for a chain that doesn't end at a trusted CA.
_UNKNOWN_ISSUER = frozenset({2, 18, 19, 20, 21})


def extract_pem_blocks(text: str) -> str:
    """Return only the PEM blocks in `text`, dropping any comments and byte order mark.

    This is needed because OpenSSL accepts only ASCII. Raises ValueError if non-empty text has no PEM block, or if a
    block isn't ASCII.
    """
    blocks = "".join(f"{block}\n" for block in _PEM_BLOCK.findall(text))
    if (text and not blocks) or not blocks.isascii():
        raise ValueError("invalid PEM")
    return blocks


def create_verifying_tls_context(ca_pem: str = "") -> ssl.SSLContext:
    """Return a TLS context that trusts `ca_pem`, or the system's CAs if `ca_pem` is empty.

    The context verifies signatures, dates and host names, but doesn't use the strict X.509 mode that Python
    enables by default. That mode rejects some certificates that RabbitMQ's own clients and curl accept, such as a
    private CA created with `openssl req -x509`.

    Raises ssl.SSLError or ValueError if `ca_pem` is invalid.
    """
    ssl_context = ssl.create_default_context(cadata=extract_pem_blocks(ca_pem) or None)
    ssl_context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    # An intermediate CA is enough as the trust anchor.
    ssl_context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    ssl_context.sslsocket_class = DeadlineSSLSocket
    return ssl_context


def create_broker_tls_context(endpoint: Endpoint) -> ssl.SSLContext:
    """Return the TLS context for a broker. Raises BadEndpointError if a certificate or key is invalid."""
    try:
        ssl_context = create_verifying_tls_context(endpoint.ca_pem)
    except (ssl.SSLError, ValueError) as error:
        raise _build_invalid_pem_error("The CA certificate", error) from None
    if endpoint.ca_pem and not ssl_context.cert_store_stats()["x509"]:
        raise _build_invalid_pem_error("The CA certificate", ValueError("it contains no certificate"))
    if not endpoint.verify:
        ssl_context.check_hostname = False
        ssl_context.verify_mode = ssl.CERT_NONE
    if endpoint.client_cert_pem:
        try:
            load_client_certificate(ssl_context, endpoint.client_cert_pem, endpoint.client_key_pem)
        except (ValueError, OSError) as error:
            raise _build_invalid_pem_error("The client certificate and key", error) from None
    return ssl_context


def load_client_certificate(ssl_context: ssl.SSLContext, cert_pem: str, key_pem: str) -> None:
    """Add a client certificate to a context. Raises ValueError or OSError if the certificate or key is invalid."""
    # OpenSSL reads certificate chains only from files. This file is private to the user and is deleted immediately.
    with tempfile.TemporaryDirectory(prefix="warren-") as folder:
        pem = Path(folder) / "client.pem"
        pem.touch(mode=0o600)
        pem.write_text(extract_pem_blocks(cert_pem) + extract_pem_blocks(key_pem))
        # Pass an empty password, or OpenSSL would prompt on the terminal for an encrypted key.
        ssl_context.load_cert_chain(pem, password="")


def _build_invalid_pem_error(what: str, error: Exception) -> BadEndpointError:
    reason = getattr(error, "reason", None) or "OpenSSL can't read the text as PEM"
    if isinstance(error, ValueError) and not isinstance(error, ssl.SSLError):
        reason = str(error)
    return BadEndpointError(
        ErrorKind.BAD_CERTIFICATE_TEXT,
        f"{what} can't be used: {truncate_as_single_line(str(reason).lower().replace('_', ' '), 120)}.",
        "Paste PEM text, from -----BEGIN … to -----END …. The key must be unencrypted and match the certificate.",
    )


def translate_ssl_error(error: ssl.SSLError, address: str) -> TLSError:
    text = f"{getattr(error, 'reason', '') or ''} {error}".lower().replace("_", " ")
    verify = truncate_as_single_line(str(getattr(error, "verify_message", "") or ""), 160)
    if isinstance(error, ssl.SSLCertVerificationError):
        return _translate_verification_error(error, verify, address)
    if "certificate required" in text or "bad certificate" in text or "handshake failure" in text:
        return TLSError(
            ErrorKind.TLS_CLIENT_CERTIFICATE,
            f"{address} refused the TLS handshake: {_extract_openssl_message(text)}.",
            "The broker requires a client certificate. Enter a certificate signed by the broker's CA, and its key.",
        )
    if "unknown ca" in text or "certificate unknown" in text or "certificate revoked" in text:
        return TLSError(
            ErrorKind.TLS_CLIENT_CERTIFICATE,
            f"{address} does not accept the client certificate: {_extract_openssl_message(text)}.",
            "Enter a client certificate signed by the broker's CA.",
        )
    if "wrong version number" in text or "record layer" in text or "http request" in text or "packet length" in text:
        return TLSError(
            ErrorKind.TLS_NOT_SPOKEN,
            f"{address} does not use TLS on that port.",
            "Use http://, or enter the TLS port (15671 by default).",
        )
    if "protocol version" in text or "unsupported protocol" in text or "no shared cipher" in text:
        return TLSError(
            ErrorKind.TLS,
            f"{address} offers no secure TLS version or cipher: {_extract_openssl_message(text)}.",
            "Enable TLS 1.2 or 1.3 on the broker (ssl_options.versions).",
        )
    return TLSError(
        ErrorKind.TLS,
        f"The TLS connection to {address} failed: {_extract_openssl_message(text)}.",
        "Check the TLS listener: openssl s_client -connect " + address,
    )


def _translate_verification_error(error: ssl.SSLCertVerificationError, verify: str, address: str) -> TLSError:
    text = verify.lower()
    if error.verify_code == 10:
        return TLSError(
            ErrorKind.TLS_EXPIRED,
            f"The certificate of {address} has expired.",
            "Renew the certificate on the broker.",
        )
    if error.verify_code == 9:
        return TLSError(
            ErrorKind.TLS_EXPIRED,
            f"The certificate of {address} is not valid yet.",
            "Check the clocks on both machines and the certificate's start date.",
        )
    if error.verify_code in {62, 64} or "mismatch" in text or "not valid for" in text:
        return TLSError(
            ErrorKind.TLS_WRONG_HOST,
            f"The certificate of {address} is for another host: {verify}.",
            "Use a host name that the certificate covers, or give the broker a certificate for this host.",
        )
    if error.verify_code not in _UNKNOWN_ISSUER:
        return TLSError(
            ErrorKind.TLS,
            f"The certificate of {address} can't be verified: {verify or 'no reason given'}.",
            "Check that the CA certificate is the current one. If it is, reissue the certificate that has this fault.",
        )
    return TLSError(
        ErrorKind.TLS_UNTRUSTED,
        f"The certificate of {address} is not signed by a trusted CA: {verify or 'verification failed'}.",
        "Paste the certificate of the CA that signed it.",
    )


def _extract_openssl_message(text: str) -> str:
    # Keep OpenSSL's message, without the error code and source location that Python adds.
    inside = text.partition("(_ssl")[0].strip(" []")
    return truncate_as_single_line(inside.rpartition("]")[2].strip(" :") or inside, 100)
