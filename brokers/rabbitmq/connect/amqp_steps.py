"""The AMQP part of the connection test, which checks the listener, the login and the permissions.

Permissions are tested on objects that don't exist, so nothing is read, published or deleted. RabbitMQ 3.10 to 4.3 check
permissions before they look up the object, so a "not found" error proves that the user has the permission.
"""

import secrets
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

from brokers.core import clock
from brokers.rabbitmq.amqp.address import Address, find_amqp_address
from brokers.rabbitmq.amqp.channel import Channel
from brokers.rabbitmq.amqp.connection import Connection, connect
from brokers.rabbitmq.amqp.verification import STATISTICS_WAIT_S
from brokers.rabbitmq.connect import verdicts
from brokers.rabbitmq.connect.permission_levels import CONFIGURE_PREFIXES, TOPIC_NEEDS, VHOST_NEEDS, Requirement
from brokers.rabbitmq.connect.topics import has_topic_permission, list_topic_exchanges
from brokers.rabbitmq.connect.verdicts import CheckStatus, ConnectionCheck
from brokers.rabbitmq.endpoint import Endpoint
from brokers.rabbitmq.errors import BrokerError, ErrorKind, ForbiddenError, NotFoundError, truncate_as_single_line
from brokers.rabbitmq.http.deadline_sockets import resolve_host
from brokers.rabbitmq.management.structs import Overview

_NAME = "Warren: connection test"
_MOST_VHOSTS = 20
# No further vhost is tested after this many seconds.
_VHOSTS_S = 6.0
_RESOLVE_S = 3.0
# AMQP-specific fixes that replace the management API advice from `failures`.
_REMEDIES = {
    ErrorKind.REFUSED: "Check the AMQP URL. The default port is 5672, or 5671 with TLS.",
    ErrorKind.TLS_NOT_SPOKEN: "Use amqp://, or enter the TLS listener's port (5671 by default).",
}


def run_amqp_checks(
    endpoint: Endpoint, overview: Overview, vhosts: Sequence[str], left: Callable[[float], float]
) -> tuple[list[ConnectionCheck], dict[str, frozenset[Requirement]]]:
    """Test the AMQP connection, and return (test results, the user's permissions by vhost).

    `left` returns how many seconds the next check may take, and raises BrokerError after the test's deadline.
    """
    try:
        address = find_amqp_address(endpoint, lambda: overview, vhosts[0])
    except BrokerError as error:
        return [ConnectionCheck("AMQP", CheckStatus.CRITICAL, error.detail, error.remedy)], {}
    try:
        return _check_amqp_login(address, vhosts, left)
    except BrokerError as error:
        return [
            ConnectionCheck("AMQP", CheckStatus.CRITICAL, error.detail, _REMEDIES.get(error.kind, error.remedy))
        ], {}


def _check_amqp_login(
    address: Address, vhosts: Sequence[str], left: Callable[[float], float]
) -> tuple[list[ConnectionCheck], dict[str, frozenset[Requirement]]]:
    endpoint = address.endpoint
    name = "Client certificate" if endpoint.amqp_external else "Management user"
    try:
        by_vhost = _check_permissions_per_vhost(address, vhosts, left)
    except BrokerError as error:
        if error.kind is not ErrorKind.UNAUTHORISED:
            raise
        refused = ConnectionCheck(name, CheckStatus.CRITICAL, error.detail, error.remedy)
        return [_check_amqp_listener(address, left(_RESOLVE_S), verified=False), refused], {}
    steps = [_check_amqp_listener(address, left(_RESOLVE_S), verified=any(by_vhost.values()))]
    if endpoint.amqp_external:
        steps.append(ConnectionCheck(name, CheckStatus.OK, "Warren signed in to AMQP with the certificate."))
    elif endpoint.acting_username:
        steps.append(
            ConnectionCheck(name, CheckStatus.OK, f"{truncate_as_single_line(address.username, 80)} signed in.")
        )
    return steps, by_vhost


def _check_amqp_listener(listener: Address, seconds: float, *, verified: bool) -> ConnectionCheck:
    numbers = [str(address[0]) for _, address in resolve_host(listener.host, listener.port, seconds)]
    return verdicts.report_amqp_listener(
        listener.host_and_port, numbers, tls=listener.tls is not None, verified=verified
    )


def _check_permissions_per_vhost(
    address: Address, vhosts: Sequence[str], left: Callable[[float], float]
) -> dict[str, frozenset[Requirement]]:
    """Return the user's permissions by tested vhost, which are empty if it can't be opened. Raises BrokerError."""
    ends_at = clock.monotonic() + left(_VHOSTS_S)
    # Test one vhost on its own first, so that a wrong password fails only once.
    found = {vhosts[0]: _check_vhost_permissions(address, left(STATISTICS_WAIT_S))}

    def check_vhost(vhost: str) -> dict[str, frozenset[Requirement]]:
        if clock.monotonic() >= ends_at:
            return {}
        return {vhost: _check_vhost_permissions(replace(address, vhost=vhost), left(STATISTICS_WAIT_S))}

    with ThreadPoolExecutor(4, thread_name_prefix="amqp-test") as pool:
        for result in pool.map(check_vhost, vhosts[1:_MOST_VHOSTS]):
            found |= result
    return found


def _check_vhost_permissions(address: Address, seconds: float) -> frozenset[Requirement]:
    try:
        with connect(address, _NAME, seconds) as connection:
            granted = frozenset(
                need
                for need in VHOST_NEEDS - TOPIC_NEEDS
                if need is Requirement.ROW or _has_permission(connection, need)
            )
            if Requirement.WRITE not in granted:  # both publishing and binding require it
                return granted
            exchanges = list_topic_exchanges(address.endpoint, address.vhost, seconds)
            return granted | {need for need in TOPIC_NEEDS if has_topic_permission(connection, need, exchanges)}
    except BrokerError as error:
        if error.kind is ErrorKind.NO_PERMISSION_ROW:
            return frozenset()
        raise


def _has_permission(connection: Connection, need: Requirement) -> bool:
    absent = (CONFIGURE_PREFIXES.get(need, CONFIGURE_PREFIXES[Requirement.CONFIGURE]) + secrets.token_hex(16)).encode()
    try:
        _probe_permission(connection.channel(), need, absent)
    except NotFoundError:
        return True
    except ForbiddenError:
        return False
    return True


def _probe_permission(channel: Channel, need: Requirement, absent: bytes) -> None:
    if need is Requirement.READ:
        channel.get(absent)
    elif need is Requirement.WRITE:
        channel.publish(absent, b"", b"\x00\x00", b"")
        # A publish has no reply. The next call raises its error.
        channel.enable_confirms()
    else:
        channel.delete_queue(absent, only_empty=True)
