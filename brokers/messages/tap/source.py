"""Reads the watched queue or exchange, and its vhost's settings, from the management API."""

import secrets

from brokers.messages.errors import TapError
from brokers.messages.reading.protocols.choice import ProtocolChoice
from brokers.messages.reading.protocols.traffic import fetch_has_amqp10_sign_ins, has_had_amqp10
from brokers.messages.tap.firehose import LONGEST_EXCHANGE_NAME, TapTarget
from brokers.rabbitmq.amqp10.switching import Protocol
from brokers.rabbitmq.management.structs import Exchange, Queue
from brokers.rabbitmq.own_queues import TAP_PREFIX, is_own_queue
from brokers.rabbitmq.policies.vhost import VhostPolicies
from brokers.registry.connections import get_api_as_management_user, get_http_clients_or_raise
from brokers.registry.models import Broker


class TapSource:
    """What a tap watches. The constructor and all methods raise BrokerError or TapError."""

    def __init__(self, broker: Broker, target: TapTarget) -> None:
        require_taps_enabled(broker)
        if is_own_queue(target.name) or (target.kind == "queue" and not target.name):
            raise TapError(f"Choose an application’s {target.kind}. Warren’s own can’t be watched.")
        self.target = target
        self.tap_name = TAP_PREFIX + secrets.token_hex(8)
        self._broker = broker
        self._monitoring = get_http_clients_or_raise(broker).patient_api
        self._api = self._monitoring
        if not self._monitoring.can_access_vhost(target.vhost):
            self._api = get_api_as_management_user(broker)
        watched = self._fetch_target()
        if isinstance(watched, Exchange) and watched.internal:
            raise TapError("RabbitMQ traces only the exchange that a client publishes to, and this one is internal.")
        if target.kind == "exchange" and len(target.name.encode()) > LONGEST_EXCHANGE_NAME:
            raise TapError(f"RabbitMQ can’t trace an exchange whose name is over {LONGEST_EXCHANGE_NAME} bytes.")
        self.is_stream = isinstance(watched, Queue) and watched.type == "stream"
        # A stream can be read only on a node that has a replica.
        self.node = (watched.leader or watched.node) if isinstance(watched, Queue) and self.is_stream else None
        overview = self._api.fetch_overview()
        # 0 if unknown.
        self.node_count = len({listener.node for listener in overview.listeners or ()})
        self.policies = VhostPolicies.fetch(self._api, target.vhost, overview.rabbitmq_version or "")
        self.is_traced = not self.is_stream and self._fetch_is_traced()
        self.protocol_choice = ProtocolChoice(broker, target.vhost, target.name)
        self.protocol = Protocol.AMQP091
        if self.is_stream:
            self.protocol = self.protocol_choice.choose_for_stream(self.policies.version)

    def check(self) -> None:
        """Raise if a running tap would receive nothing more."""
        self._fetch_target()
        self.policies = VhostPolicies.fetch(self._api, self.target.vhost, self.policies.version)
        # Each node reports only its own setting.
        if self.node_count == 1 and not self._fetch_is_traced():
            raise TapError("Tracing was disabled in this vhost.")

    def check_exchange_names(self) -> None:
        """Raise TapError if an exchange's name can explain a lost connection."""
        for exchange in self._api.list_exchange_names():
            if exchange.vhost == self.target.vhost and len(exchange.name.encode()) > LONGEST_EXCHANGE_NAME:
                raise TapError(
                    "RabbitMQ closed the tap’s connection. It can’t deliver the copies of an exchange whose name is "
                    f"over {LONGEST_EXCHANGE_NAME} bytes, and this vhost has one."
                )

    def fetch_has_had_amqp10(self) -> bool | None:
        """Return whether the broker has had AMQP 1.0 clients in any vhost, or None if that is unknown."""
        return has_had_amqp10(self._broker, asks_broker=False) or fetch_has_amqp10_sign_ins(self._monitoring)

    def _fetch_target(self) -> Queue | Exchange:
        fetch = self._api.fetch_queue if self.target.kind == "queue" else self._api.fetch_exchange
        return fetch(self.target.vhost, self.target.name)

    def _fetch_is_traced(self) -> bool:
        return self.target.vhost in self._api.list_traced_vhosts()


def require_taps_enabled(broker: Broker) -> None:
    if Broker.objects.filter(pk=broker.pk, taps_disabled=True).exists():
        raise TapError(f"An administrator has disabled live taps on {broker.name}.")
