"""The AMQP part of the connection test: the listener, the user that signs in there, and its permissions.

Nothing is read, published or deleted. Permissions are tested on names that don't exist: RabbitMQ checks permissions
first, so *not found* means *allowed* [measured on 3.10, 4.0 and 4.3].
"""

from __future__ import annotations

import secrets
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

from brokers.rabbitmq import connect_verdicts as verdicts
from brokers.rabbitmq.amqp.address import Address, locate
from brokers.rabbitmq.amqp.channel import Channel
from brokers.rabbitmq.amqp.connection import Connection, connect
from brokers.rabbitmq.amqp.verification import STATISTICS_WAIT_S
from brokers.rabbitmq.connect_features import Granted, features_step
from brokers.rabbitmq.connect_verdicts import CheckStep, Verdict
from brokers.rabbitmq.deadline_sockets import resolve
from brokers.rabbitmq.endpoint import Endpoint
from brokers.rabbitmq.errors import BrokerError, ErrorKind, ForbiddenError, NotFoundError, clipped
from brokers.rabbitmq.permission_levels import CONFIGURE_PREFIXES, VHOST_NEEDS, Need
from brokers.rabbitmq.structs import Overview

_NAME = "Warren: connection test"
_MOST_VHOSTS = 20
# No further vhost is tested after this many seconds.
_VHOSTS_S = 6.0
_RESOLVE_S = 3.0
# What to do about failures that `failures` explains for the management API.
_REMEDIES = {
    ErrorKind.REFUSED: "Check the AMQP URL. The default port is 5672, or 5671 with TLS.",
    ErrorKind.TLS_NOT_SPOKEN: "Use amqp://, or enter the TLS listener's port (5671 by default).",
}


def amqp_steps(
    endpoint: Endpoint,
    overview: Overview,
    vhosts: Sequence[str],
    tags_of: Callable[[Endpoint], frozenset[str]],
    left: Callable[[float], float],
) -> Iterator[CheckStep]:
    """Yield the steps of the management user, or of the monitoring user if there is none.

    `tags_of` queries a user's tags; `left` returns the seconds for the next step. Both raise BrokerError.
    """
    address = locate(endpoint, lambda: overview, vhosts[0])
    try:
        by_vhost = _test_vhosts(address, vhosts, left)
    except BrokerError as error:
        if error.kind is not ErrorKind.UNAUTHORISED:
            yield CheckStep("AMQP", Verdict.CRITICAL, error.sentence, _REMEDIES.get(error.kind, error.remedy))
            return
        yield _reached(address, left(_RESOLVE_S), verified=False)
        yield CheckStep("Management user", Verdict.CRITICAL, error.sentence, error.remedy)
        return
    yield _reached(address, left(_RESOLVE_S), verified=any(by_vhost.values()))
    if endpoint.acting_username:
        yield CheckStep("Management user", Verdict.OK, f"{clipped(address.username, 80)} signed in.")
    tags = tags_of(endpoint), tags_of(endpoint.as_acting())
    yield features_step(Granted(endpoint.acting_username, *tags, by_vhost, len(vhosts)))


def _reached(listener: Address, seconds: float, *, verified: bool) -> CheckStep:
    numbers = [str(address[0]) for _, address in resolve(listener.host, listener.port, seconds)]
    return verdicts.amqp_step(listener.where, numbers, tls=listener.tls is not None, verified=verified)


def _test_vhosts(address: Address, vhosts: Sequence[str], left: Callable[[float], float]) -> dict[str, frozenset[Need]]:
    """Return the user's permissions in the vhosts that were tested; empty if it can't open one. Raises BrokerError."""
    ends_at = time.monotonic() + left(_VHOSTS_S)
    # One first, so that a wrong password fails only once.
    found = {vhosts[0]: _permissions(address, left(STATISTICS_WAIT_S))}

    def test(vhost: str) -> dict[str, frozenset[Need]]:
        if time.monotonic() >= ends_at:
            return {}
        return {vhost: _permissions(replace(address, vhost=vhost), left(STATISTICS_WAIT_S))}

    with ThreadPoolExecutor(4, thread_name_prefix="amqp-test") as pool:
        for result in pool.map(test, vhosts[1:_MOST_VHOSTS]):
            found |= result
    return found


def _permissions(address: Address, seconds: float) -> frozenset[Need]:
    try:
        with connect(address, _NAME, seconds) as connection:
            return frozenset(need for need in VHOST_NEEDS if need is Need.ROW or _has(connection, need))
    except BrokerError as error:
        if error.kind is ErrorKind.NO_PERMISSION_ROW:
            return frozenset()
        raise


def _has(connection: Connection, need: Need) -> bool:
    absent = (CONFIGURE_PREFIXES.get(need, CONFIGURE_PREFIXES[Need.CONFIGURE]) + secrets.token_hex(16)).encode()
    try:
        _attempt(connection.channel(), need, absent)
    except NotFoundError:
        return True
    except ForbiddenError:
        return False
    return True


def _attempt(channel: Channel, need: Need, absent: bytes) -> None:
    if need is Need.READ:
        channel.get(absent)
    elif need is Need.WRITE:
        channel.publish(absent, b"", b"\x00\x00", b"")
        # A publish has no reply. The next call raises its error.
        channel.confirm()
    else:
        channel.delete(absent, only_empty=True)
