"""Finds out what listens where the management API was expected, so that a person is told which port they entered."""

from __future__ import annotations

from brokers.rabbitmq import tls
from brokers.rabbitmq.deadline_sockets import CALL, Address, connect, resolve
from brokers.rabbitmq.endpoint import Endpoint
from brokers.rabbitmq.errors import BrokerError, ErrorKind
from brokers.rabbitmq.http import Client, Limits
from brokers.rabbitmq.identity import Identity
from brokers.rabbitmq.prometheus import Prometheus
from brokers.rabbitmq.wrong_port import from_first_bytes, serves_metrics, speaks_tls

# How AMQP 0-9-1 begins, ended like a request: AMQP, HTTP and TLS each answer it in their own way.
_HEADER = b"AMQP\x00\x00\x09\x01\r\n\r\n"
# Failures that another listener than the management API's causes.
_NO_API = frozenset({ErrorKind.PLUGIN_OFF, ErrorKind.TLS_NOT_SPOKEN})
_DOUBTFUL = frozenset({ErrorKind.RESET, ErrorKind.NOT_RABBITMQ}) | _NO_API


def wrong_listener_error(
    error: BrokerError, endpoint: Endpoint, timeout: float, addresses: list[Address] | None = None
) -> BrokerError:
    """Return what an error comes from, where another listener answers: AMQP, Prometheus, or one that expects TLS.

    The error itself where that is not so. No credentials are sent. Takes up to about four times `timeout` seconds.
    `addresses`: the host's, where they are known.
    """
    if error.kind not in _DOUBTFUL:
        return error
    try:
        addresses = addresses or resolve(endpoint.host, endpoint.port, timeout)
    except OSError:
        return error
    bare = Endpoint(endpoint.management_url, verify=False)
    entered = endpoint.scheme == "https"
    for secure in (entered, not entered):
        try:
            greeting = _first_bytes(bare, addresses, timeout, secure=secure)
        except OSError:
            continue
        reason: BrokerError | None = from_first_bytes(greeting, endpoint.address)
        if reason is None and error.kind in _NO_API and greeting.startswith(b"HTTP/"):
            reason = _metrics(bare, timeout, secure=secure)
        if reason is None and secure and not entered:
            reason = speaks_tls(endpoint.address)
        if reason is not None:
            return reason
    return error


def _first_bytes(endpoint: Endpoint, addresses: list[Address], timeout: float, *, secure: bool) -> bytes:
    CALL.begin(timeout, timeout)
    with connect(addresses, timeout) as plain:
        talk = tls.context(endpoint).wrap_socket(plain, server_hostname=endpoint.host) if secure else plain
        with talk:
            talk.sendall(_HEADER)
            return talk.recv(16)


def _metrics(endpoint: Endpoint, timeout: float, *, secure: bool) -> BrokerError | None:
    address = f"{'https' if secure else 'http'}://{endpoint.address}/metrics"
    client = Client(endpoint, Limits(connect=timeout, read=timeout, total=timeout))
    try:
        identity: Identity = Prometheus(client, address).identity()
    except BrokerError:
        return None
    finally:
        client.close()
    return serves_metrics(endpoint.address, identity.node) if identity.node else None
