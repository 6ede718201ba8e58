"""Checks the exchanges that a replay publishes to, and declares Warren's own.

A replay exchange is a fanout exchange that is bound to one queue, so that it delivers any routing key to that queue
alone. It outlives the replay, because a consumer may retry through the exchange that it received a message from.
RabbitMQ deletes it with the queue. The same holds for a private key, which Warren binds on an application's exchange.
"""

from collections.abc import Callable
from contextlib import suppress
from functools import cache
from hashlib import blake2b
from typing import Final, Literal

from brokers.messages.content.source.claims import Address
from brokers.messages.errors import ReplayError
from brokers.messages.sending.routing.destination import Destination
from brokers.rabbitmq.amqp.connection import Connection
from brokers.rabbitmq.amqp.errors import RESOURCE_LOCKED
from brokers.rabbitmq.errors import BrokerError, ForbiddenError, NotFoundError
from brokers.rabbitmq.own_queues import REPLAY_EXCHANGE_PREFIX
from brokers.topology.reading import Topology

_MAX_NAME_BYTES: Final = 240
# Topic permissions depend on the routing key. Beyond this many keys, an exchange's earlier answers apply.
_MAX_KEY_CHECKS: Final = 100
# Nothing has this name or binding key, so deleting it only tests the permission.
_UNUSED: Final = b".warren-check"
_HOW_TO_PERMIT: Final = (
    "Give the management user the configure, write and read permissions on warren.replay.* exchanges, and the write "
    "permission on the target queue."
)
_AT_LIMIT: Final = "Warren’s exchange would exceed cluster_exchange_limit. Delete an unused one, or raise the limit."

OnDeclare = Callable[[Literal["exchanges", "bindings"], str], None]


class ExchangeLimitError(ReplayError):
    """RabbitMQ reports this limit only by refusing a declaration, so a dry run can't find it."""


def name_replay_route(queue: str) -> bytes:
    """Return the name of a queue's replay exchange, which is also its private key."""
    name = (REPLAY_EXCHANGE_PREFIX + queue).encode()
    if len(name) <= _MAX_NAME_BYTES:
        return name
    start = name[: _MAX_NAME_BYTES - 20].decode(errors="ignore")
    return f"{start}.{blake2b(name, digest_size=8).hexdigest()}".encode()


class TargetExchanges:
    """A vhost's exchanges, as the management user can use them. The methods cache their answers and raise BrokerError.

    `on_declare` is called with "exchanges" or "bindings" and a description, before Warren declares one.
    """

    def __init__(
        self, connection: Connection, topology: Topology | None = None, on_declare: OnDeclare | None = None
    ) -> None:
        self.exists = cache(self._exists)
        self.find_obstacle = cache(self._find_obstacle)
        self._ensure_replay_exchange = cache(self._set_up_replay_exchange)
        self._ensure_private_key = cache(self._bind_private_key)
        self._topology = topology or Topology({}, {}, ())
        self._on_declare = on_declare
        self._get_channel = connection.get_request_channel
        self._permitted_keys: dict[bytes, set[bytes]] = {}
        self._refused: set[bytes] = set()
        self._is_at_limit = False

    def may_publish(self, address: Address) -> bool:
        exchange, key = address
        permitted = self._permitted_keys.setdefault(exchange, set())
        if key in permitted or len(permitted) >= _MAX_KEY_CHECKS:
            return True
        # RabbitMQ logs each refusal, so one is enough.
        if exchange in self._refused:
            return False
        try:
            self._get_channel().publish_and_roll_back(exchange, key)
        except ForbiddenError, NotFoundError:
            self._refused.add(exchange)
            return False
        permitted.add(key)
        return True

    def may_bind_private_key(self, exchange: bytes, queue: str) -> bool:
        """Return whether Warren may bind a queue's private key and publish with it. This changes nothing."""
        key = name_replay_route(queue)
        try:
            with suppress(NotFoundError):
                self._get_channel().unbind_queue(queue.encode(), exchange, key + _UNUSED)
        except BrokerError as error:
            if isinstance(error, ForbiddenError) or error.status == RESOURCE_LOCKED:
                return False
            raise
        return self.may_publish((exchange, key))

    def set_up_route(self, destination: Destination) -> bool:
        """Declare what one of Warren's own routes needs. Return False if the queue is missing or exclusive.

        Raises ExchangeLimitError.
        """
        if destination.uses_private_key:
            return self._ensure_private_key(destination.exchange, destination.queue)
        return self._ensure_replay_exchange(destination.queue)

    def _bind_private_key(self, exchange: bytes, queue: str) -> bool:
        key = name_replay_route(queue)
        if self._on_declare:
            self._on_declare("bindings", f"{exchange.decode(errors='replace')} → {queue}, key {key.decode()}")
        try:
            self._get_channel().bind_queue(queue.encode(), exchange, key)
        except NotFoundError:
            return False
        return True

    def _exists(self, exchange: bytes) -> bool:
        if not exchange:
            return True
        try:
            self._get_channel().check_exchange_exists(exchange)
        except NotFoundError:
            return False
        except ForbiddenError:
            # RabbitMQ 4.2.6 and 4.3.0 require the configure permission for this check. Publishing will reveal the
            # answer.
            return True
        return True

    def _find_obstacle(self, queue: str) -> str:
        """Return why the queue's replay exchange can't be used or declared, and what to do. This changes nothing."""
        exchange = name_replay_route(queue)
        name = exchange.decode()
        router = self._topology.router
        if self._is_set_up(queue):
            return "" if self.may_publish((exchange, b"")) else _HOW_TO_PERMIT
        bound = [place.name for place in router.get_destinations(name)]
        if any(one.startswith("federation: ") for one in bound):
            return (
                f"A downstream federates {name}, and would get the messages too. Exclude warren.replay.* from its "
                "federation policy, then delete the exchange here."
            )
        if bound or router.get_exchange_type(name) not in {"", "fanout"}:
            return f"Someone has changed the type or bindings of the exchange {name}. Delete the exchange."
        try:
            self._get_channel().delete_unused_exchange(exchange + _UNUSED)
            with suppress(NotFoundError):
                self._get_channel().unbind_exchange(exchange, exchange, _UNUSED)
            with suppress(NotFoundError):
                self._get_channel().unbind_queue(queue.encode(), exchange, _UNUSED)
        except BrokerError as error:
            if isinstance(error, ForbiddenError) or error.status == RESOURCE_LOCKED:
                return _HOW_TO_PERMIT if isinstance(error, ForbiddenError) else "The target queue is exclusive."
            raise
        return ""

    def _set_up_replay_exchange(self, queue: str) -> bool:
        exchange = name_replay_route(queue)
        if self._is_set_up(queue):
            return self.exists(exchange)
        if self._topology.queues and queue not in self._topology.queues:
            return False
        self._declare(exchange)
        try:
            self._get_channel().bind_queue(queue.encode(), exchange, b"")
        except BrokerError as error:
            if not isinstance(error, NotFoundError) and error.status != RESOURCE_LOCKED:
                raise
            # RabbitMQ deletes only an exchange that has had a binding.
            self._get_channel().delete_unused_exchange(exchange)
            return False
        return True

    def _declare(self, exchange: bytes) -> None:
        if self._is_at_limit:
            raise ExchangeLimitError(_AT_LIMIT)
        if self._on_declare:
            self._on_declare("exchanges", exchange.decode())
        try:
            self._get_channel().declare_auto_delete_fanout(exchange)
        except BrokerError as error:
            if "exchange limit" not in error.detail:
                raise
            self._is_at_limit = True
            raise ExchangeLimitError(_AT_LIMIT) from error

    def _is_set_up(self, queue: str) -> bool:
        name = name_replay_route(queue).decode()
        router = self._topology.router
        bound = {(place.name, place.is_queue) for place in router.get_destinations(name)}
        return router.get_exchange_type(name) == "fanout" and bound == {(queue, True)}
