"""The part of *Test connection* that concerns acting: AMQP, the user that signs in there, and what it may do.

Nothing is read and nothing is published. Permissions are tried on a queue and an exchange that don't exist: RabbitMQ
checks them first, so that *not found* means *allowed* [measured on 3.10, 4.0 and 4.3].
"""

from __future__ import annotations

import secrets
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

from brokers.rabbitmq import connect_verdicts as verdicts
from brokers.rabbitmq.amqp.address import Address, locate
from brokers.rabbitmq.amqp.connection import Connection, connect
from brokers.rabbitmq.connect_verdicts import CheckStep, Verdict, VhostRights
from brokers.rabbitmq.deadline_sockets import resolve
from brokers.rabbitmq.endpoint import Endpoint
from brokers.rabbitmq.errors import BrokerError, ErrorKind, ForbiddenError, NotFoundError
from brokers.rabbitmq.structs import Overview

_NAME = "Warren: connection test"
# Vhosts that are tried, and seconds that one may take.
_MOST_VHOSTS = 20
_VHOST_S = 3.0
# What to do about failures that `failures` explains for the management API.
_REMEDIES = {
    ErrorKind.REFUSED: "Check the address: AMQP's port is 5672 unless it was changed, 5671 with TLS.",
    ErrorKind.TLS_NOT_SPOKEN: "Enter the address with amqp://, or the port of the TLS listener (5671).",
}


def acting_steps(
    endpoint: Endpoint,
    overview: Overview,
    vhosts: Sequence[str],
    tags: Callable[[], frozenset[str]],
    left: Callable[[float], float],
) -> Iterator[CheckStep]:
    """Yield the steps of the acting user, else of the watching one, of which nothing but watching is expected.

    `tags` asks for the acting user's tags; `left` gives the seconds for the next step. Both raise BrokerError.
    """
    acting = bool(endpoint.acting_username)
    address = locate(endpoint, lambda: overview, vhosts[0])
    try:
        rights = {vhosts[0]: _allowed(address, left(_VHOST_S))}
    except BrokerError as error:
        if error.kind is not ErrorKind.UNAUTHORISED:
            yield CheckStep("AMQP", Verdict.CRITICAL, error.sentence, _REMEDIES.get(error.kind, error.remedy))
            return
        yield _reached(address, left(_VHOST_S))
        yield CheckStep("Acting user", Verdict.CRITICAL, error.sentence, error.remedy)
        return
    yield _reached(address, left(_VHOST_S))
    if acting:
        yield verdicts.acting_user_step(address.username, tags())
    ends_at = time.monotonic() + left(2 * _VHOST_S)

    def try_vhost(vhost: str) -> VhostRights | None:
        seconds = ends_at - time.monotonic()
        return _allowed(replace(address, vhost=vhost), seconds) if seconds > 0 else None

    with ThreadPoolExecutor(4, thread_name_prefix="acting") as pool:
        others = vhosts[1:_MOST_VHOSTS]
        answers = zip(others, pool.map(try_vhost, others), strict=True)
        rights |= {vhost: answer for vhost, answer in answers if answer is not None}
    yield verdicts.acting_rights_step(address.username, len(vhosts), rights, acting=acting)


def _reached(listener: Address, seconds: float) -> CheckStep:
    numbers = [str(address[0]) for _, address in resolve(listener.host, listener.port, seconds)]
    return verdicts.amqp_step(listener.where, numbers, tls=listener.tls is not None)


def _allowed(address: Address, seconds: float) -> VhostRights:
    """Try what the user may do in a vhost. Raises BrokerError where it can't sign in, or can't reach the broker."""
    try:
        with connect(address, _NAME, seconds) as connection:
            reads = _is_permitted(lambda: connection.channel().get(_absent()))
            return VhostRights(reads=reads, publishes=_publishes(connection))
    except BrokerError as error:
        if error.kind is ErrorKind.NO_PERMISSION_ROW:
            return VhostRights(reads=False, publishes=False)
        raise


def _publishes(connection: Connection) -> bool:
    channel = connection.channel()
    channel.publish(_absent(), b"", b"\x00\x00", b"")
    # The answer to the next call tells what became of the message.
    return _is_permitted(channel.confirm)


def _is_permitted(call: Callable[[], object]) -> bool:
    try:
        call()
    except NotFoundError:
        return True
    except ForbiddenError:
        return False
    return True


def _absent() -> bytes:
    """Return a name that nothing has on any broker."""
    return b"warren.connection-test." + secrets.token_hex(8).encode()
