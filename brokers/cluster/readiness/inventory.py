"""Fetches the objects that a RabbitMQ upgrade can affect.

RabbitMQ's own report of deprecated features in use is not enough, because it misses most of these objects.
"""

from collections.abc import Callable
from dataclasses import dataclass, field

from brokers.rabbitmq.connections.clients import format_protocol
from brokers.rabbitmq.errors import ResponseError
from brokers.rabbitmq.http import response_errors
from brokers.rabbitmq.management.channels import ChannelInfo, ConnectionInfo
from brokers.rabbitmq.management.client import Management
from brokers.rabbitmq.management.decoding import decode_list
from brokers.rabbitmq.management.structs import ApiStruct, Binding, Consumer, Exchange, FeatureFlag, Node, Policy, Queue
from brokers.rabbitmq.versions import parse_major_minor_version, parse_version_or_newest

_CONNECTION_COLUMNS = (
    "name,user_provided_name,vhost,user,peer_host,protocol,frame_max,"
    "client_properties.product,client_properties.version"
)
_CHANNEL_COLUMNS = "connection_details.name,global_prefetch_count"
_CONSUMER_COLUMNS = "queue,arguments,channel_details.connection_name"
_EXCHANGES = "Exchanges"


class Connection(ConnectionInfo, frozen=True, kw_only=True):
    """A connection and its negotiated maximum frame size. A `frame_max` of 0 means unlimited."""

    frame_max: int | None = None

    @property
    def protocol_name(self) -> str:
        return format_protocol(self.protocol)


@dataclass(frozen=True, slots=True)
class UncheckedItem:
    """A part of the broker that the upgrade check couldn't read. `vhost` is set if only one vhost is affected."""

    subject: str
    reason: str
    vhost: str = ""


@dataclass(slots=True, kw_only=True)
class Inventory:
    """A broker's objects. `version` is the lowest on any node, or empty if the broker isn't RabbitMQ."""

    version: str
    erlang: str = ""
    nodes: list[Node] = field(default_factory=list)
    flags: list[FeatureFlag] = field(default_factory=list)
    queues: list[Queue] = field(default_factory=list)
    exchanges: list[Exchange] = field(default_factory=list)
    bindings: list[Binding] = field(default_factory=list)
    policies: list[Policy] = field(default_factory=list)
    operator_policies: list[Policy] = field(default_factory=list)
    connections: list[Connection] = field(default_factory=list)
    channels: list[ChannelInfo] = field(default_factory=list)
    consumers: list[Consumer] = field(default_factory=list)
    gaps: list[UncheckedItem] = field(default_factory=list)

    @property
    def release(self) -> tuple[int, ...]:
        return parse_major_minor_version(self.version)

    @property
    def plugins(self) -> set[str]:
        """The plugins that are enabled on any node."""
        return {plugin for node in self.nodes for plugin in node.enabled_plugins or ()}


def read_inventory(api: Management, management: Management) -> Inventory:
    """Fetch the objects that an upgrade could affect. Raises BrokerError if the broker is unreachable.

    Two API clients are needed. `api` (the monitoring user) fetches everything except feature flags. `management` (the
    management user) fetches those, because some RabbitMQ versions show them only to administrators. Any list that can't
    be fetched is recorded in the inventory as unchecked.
    """
    overview = api.fetch_overview()
    if overview.lavinmq_version:
        return Inventory(version="")
    inventory = Inventory(version=overview.rabbitmq_version or "", erlang=overview.erlang_version or "")

    def fetch_list_or_record_failure[S: ApiStruct](subject: str, fetch: Callable[[], list[S]]) -> list[S]:
        try:
            return fetch()
        except ResponseError as error:
            inventory.gaps.append(UncheckedItem(subject, f"{error.detail} {error.remedy}".strip()))
            return []

    inventory.nodes = fetch_list_or_record_failure("Nodes and plugins", api.list_nodes)
    inventory.flags = fetch_list_or_record_failure("Feature flags", management.list_feature_flags)
    inventory.queues = fetch_list_or_record_failure("Queues", api.list_queue_definitions)
    inventory.exchanges = fetch_list_or_record_failure(_EXCHANGES, api.list_exchanges)
    inventory.bindings = [
        binding for binding in fetch_list_or_record_failure("Bindings", api.list_bindings) if binding.source
    ]
    inventory.policies = fetch_list_or_record_failure("Policies", api.list_policies)
    inventory.operator_policies = fetch_list_or_record_failure("Operator policies", api.list_operator_policies)
    inventory.connections = fetch_list_or_record_failure(
        "Connections", lambda: _fetch_list(api, "connections", _CONNECTION_COLUMNS, Connection)
    )
    inventory.channels = fetch_list_or_record_failure(
        "Channels", lambda: _fetch_list(api, "channels", _CHANNEL_COLUMNS, ChannelInfo)
    )
    inventory.consumers = fetch_list_or_record_failure(
        "Consumers", lambda: _fetch_list(api, "consumers", _CONSUMER_COLUMNS, Consumer)
    )

    versions = [inventory.version, *(node.version for node in inventory.nodes)]
    inventory.version = min(filter(parse_major_minor_version, versions), key=parse_version_or_newest, default="")
    if api.whoami().tag_set.isdisjoint({"monitoring", "administrator"}):
        inventory.gaps.append(
            UncheckedItem("Other users' clients", "The monitoring user doesn't have the monitoring tag.")
        )
    elif overview.disable_stats:
        inventory.gaps.append(UncheckedItem("Client settings", "The broker has management statistics disabled."))
    if all(gap.subject != _EXCHANGES for gap in inventory.gaps):
        # Every vhost has built-in exchanges, but RabbitMQ lists them only for a user with permissions there.
        readable = {exchange.vhost for exchange in inventory.exchanges}
        inventory.gaps += [
            UncheckedItem(f"Vhost “{vhost.name}”", "The monitoring user has no permissions in this vhost.", vhost.name)
            for vhost in fetch_list_or_record_failure("Vhosts", api.list_vhosts)
            if vhost.name not in readable
        ]
    return inventory


def _fetch_list[S: ApiStruct](api: Management, path: str, columns: str, shape: type[S]) -> list[S]:
    answer = api.get([path], {"columns": columns})
    if answer.status != 200:
        raise response_errors.build_status_error(answer, api.endpoint, missing_tag="monitoring")
    with response_errors.translate_decode_errors(answer, api.endpoint):
        return decode_list(answer.body, shape)
