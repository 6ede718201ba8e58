"""Detects when a management URL points to the wrong port, so that the error message can say so."""

from brokers.rabbitmq.endpoint import Endpoint
from brokers.rabbitmq.errors import BrokerError, ErrorKind
from brokers.rabbitmq.http import tls
from brokers.rabbitmq.http.client import Client
from brokers.rabbitmq.http.deadline_sockets import CALL, Address, connect_socket, resolve_host
from brokers.rabbitmq.http.session import Limits
from brokers.rabbitmq.http.wrong_port import (
    build_prometheus_port_error,
    build_tls_expected_error,
    diagnose_wrong_protocol,
)
from brokers.rabbitmq.prometheus.client import Prometheus

# The AMQP 0-9-1 protocol header, terminated like an HTTP request. AMQP, HTTP and TLS each respond to it differently.
_HEADER = b"AMQP\x00\x00\x09\x01\r\n\r\n"
# Errors that suggest that a different service is listening on the port.
_NO_API = frozenset({ErrorKind.PLUGIN_OFF, ErrorKind.TLS_NOT_SPOKEN})
_DOUBTFUL = frozenset({ErrorKind.RESET, ErrorKind.NOT_RABBITMQ}) | _NO_API


def diagnose_wrong_port_or_scheme(
    error: BrokerError, endpoint: Endpoint, timeout: float, addresses: list[Address] | None = None
) -> BrokerError:
    """Return a more specific error if the port serves AMQP or Prometheus or requires TLS, or else `error` itself.

    The check sends no credentials, and takes up to about four times `timeout` seconds. Pass the host's IP addresses as
    `addresses` to skip the DNS lookup.
    """
    if error.kind not in _DOUBTFUL:
        return error
    try:
        addresses = addresses or resolve_host(endpoint.host, endpoint.port, timeout)
    except OSError:
        return error
    bare = Endpoint(endpoint.management_url, verify=False)
    entered = endpoint.scheme == "https"
    for secure in (entered, not entered):
        try:
            greeting = _fetch_first_bytes(bare, addresses, timeout, secure=secure)
        except OSError:
            continue
        reason: BrokerError | None = diagnose_wrong_protocol(greeting, endpoint.address)
        if reason is None and error.kind in _NO_API and greeting.startswith(b"HTTP/"):
            reason = _detect_prometheus_listener(bare, timeout, secure=secure)
        if reason is None and secure and not entered:
            reason = build_tls_expected_error(endpoint.address)
        if reason is not None:
            return reason
    return error


def _fetch_first_bytes(endpoint: Endpoint, addresses: list[Address], timeout: float, *, secure: bool) -> bytes:
    CALL.begin(timeout, timeout)
    with connect_socket(addresses, timeout) as plain:
        talk = (
            tls.create_broker_tls_context(endpoint).wrap_socket(plain, server_hostname=endpoint.host)
            if secure
            else plain
        )
        with talk:
            talk.sendall(_HEADER)
            return talk.recv(16)


def _detect_prometheus_listener(endpoint: Endpoint, timeout: float, *, secure: bool) -> BrokerError | None:
    address = f"{'https' if secure else 'http'}://{endpoint.address}/metrics"
    with Client(endpoint, Limits(connect=timeout, read=timeout, total=timeout)) as client:
        try:
            identity = Prometheus(client, address).fetch_identity()
        except BrokerError:
            return None
    return build_prometheus_port_error(endpoint.address, identity.node) if identity.node else None
