"""TLS contexts from PEM text, and TLS's failures as sentences."""

from __future__ import annotations

import re
import ssl
import tempfile
from pathlib import Path

from brokers.rabbitmq.deadline_sockets import DeadlineSSLSocket
from brokers.rabbitmq.endpoint import Endpoint
from brokers.rabbitmq.errors import BadEndpointError, ErrorKind, TLSError, clipped

_PEM_BLOCK = re.compile(r"-----BEGIN .*?(?:-----END [A-Z0-9 ]+-----|\Z)", re.DOTALL)


def pem_blocks(text: str) -> str:
    """Return the PEM blocks of a pasted file without its BOM or comments, because OpenSSL accepts only ASCII.

    Raises ValueError if there is text but no block, or a block isn't ASCII.
    """
    blocks = "".join(f"{block}\n" for block in _PEM_BLOCK.findall(text))
    if (text and not blocks) or not blocks.isascii():
        raise ValueError("invalid PEM")
    return blocks


def context(endpoint: Endpoint) -> ssl.SSLContext:
    """Return the context for calls to a broker. Raises BadEndpointError when certificate or key can't be used."""
    try:
        ssl_context = ssl.create_default_context(cadata=pem_blocks(endpoint.ca_pem) or None)
    except (ssl.SSLError, ValueError) as error:
        raise _bad("The CA certificate", error) from None
    if endpoint.ca_pem and not ssl_context.cert_store_stats()["x509"]:
        raise _bad("The CA certificate", ValueError("it contains no certificate"))
    if not endpoint.verify:
        ssl_context.check_hostname = False
        ssl_context.verify_mode = ssl.CERT_NONE
    if endpoint.client_cert_pem:
        _load_client_certificate(ssl_context, endpoint)
    ssl_context.sslsocket_class = DeadlineSSLSocket
    return ssl_context


def _load_client_certificate(ssl_context: ssl.SSLContext, endpoint: Endpoint) -> None:
    # OpenSSL reads certificate chains from files only; these are readable by this user alone and gone at once.
    with tempfile.TemporaryDirectory(prefix="warren-") as folder:
        pem = Path(folder) / "client.pem"
        pem.touch(mode=0o600)
        try:
            pem.write_text(pem_blocks(endpoint.client_cert_pem) + pem_blocks(endpoint.client_key_pem))
            # A key with a passphrase would make OpenSSL ask the terminal.
            ssl_context.load_cert_chain(pem, password="")
        except (ssl.SSLError, ValueError, OSError) as error:
            raise _bad("The client certificate and key", error) from None


def _bad(what: str, error: Exception) -> BadEndpointError:
    reason = getattr(error, "reason", None) or "OpenSSL can't read the text as PEM"
    if isinstance(error, ValueError) and not isinstance(error, ssl.SSLError):
        reason = str(error)
    return BadEndpointError(
        ErrorKind.BAD_CERTIFICATE_TEXT,
        f"{what} can't be used: {clipped(str(reason).lower().replace('_', ' '), 120)}.",
        "Paste PEM text, from -----BEGIN … to -----END …. The key must be unencrypted and match the certificate.",
    )


def tls_error(error: ssl.SSLError, address: str) -> TLSError:
    """Return what an SSLError means to a person."""
    text = f"{getattr(error, 'reason', '') or ''} {error}".lower().replace("_", " ")
    verify = clipped(str(getattr(error, "verify_message", "") or ""), 160)
    if isinstance(error, ssl.SSLCertVerificationError):
        return _verification(error, verify, address)
    if "certificate required" in text or "bad certificate" in text or "handshake failure" in text:
        return TLSError(
            ErrorKind.TLS_CLIENT_CERTIFICATE,
            f"{address} refused the TLS handshake: {_short(text)}.",
            "The broker requires a client certificate. Enter a certificate signed by the broker's CA, and its key.",
        )
    if "unknown ca" in text or "certificate unknown" in text or "certificate revoked" in text:
        return TLSError(
            ErrorKind.TLS_CLIENT_CERTIFICATE,
            f"{address} does not accept the client certificate: {_short(text)}.",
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
            f"{address} offers no secure TLS version or cipher: {_short(text)}.",
            "Enable TLS 1.2 or 1.3 on the broker (ssl_options.versions).",
        )
    return TLSError(
        ErrorKind.TLS,
        f"The TLS connection to {address} failed: {_short(text)}.",
        "Check the TLS listener: openssl s_client -connect " + address,
    )


def _verification(error: ssl.SSLCertVerificationError, verify: str, address: str) -> TLSError:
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
    return TLSError(
        ErrorKind.TLS_UNTRUSTED,
        f"The certificate of {address} is not signed by a trusted CA: {verify or 'verification failed'}.",
        "Paste the certificate of the CA that signed it.",
    )


def _short(text: str) -> str:
    # OpenSSL's own words, without the source file and number that Python puts around them.
    inside = text.partition("(_ssl")[0].strip(" []")
    return clipped(inside.rpartition("]")[2].strip(" :") or inside, 100)
