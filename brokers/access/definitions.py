"""Loads permissions from a running broker."""

import msgspec

from brokers.rabbitmq.errors import BrokerError, ErrorKind, ForbiddenError, ResponseError
from brokers.rabbitmq.hosting import NOT_ON_SHARED_PLANS
from brokers.rabbitmq.management.client import Management
from brokers.rabbitmq.permissions.model import AccessIndex, Definitions, Exchange, build_access_index
from brokers.registry.connections import get_http_clients, get_management_user_client
from brokers.registry.details import ExchangeDetail
from brokers.registry.models import Broker, BrokerObject


def fetch_users_and_permissions(broker: Broker) -> AccessIndex:
    """Requires the administrator tag. Raises BrokerError."""
    client = get_management_user_client(broker)
    management = Management(get_http_clients(broker).endpoint, client=client)
    overview = management.fetch_overview()
    answer = management.get(["definitions"])
    try:
        definitions = msgspec.json.decode(answer.body, type=Definitions)
    except msgspec.MsgspecError as error:
        detail = f"{broker.name} returned invalid definitions."
        raise ResponseError(ErrorKind.NOT_RABBITMQ, detail, "Check the response of GET /api/definitions.") from error
    if not definitions.vhosts:
        raise _build_error_for_empty_definitions(broker, management)
    exchanges = (*definitions.exchanges, *_list_internal_exchanges(broker, definitions))
    definitions = msgspec.structs.replace(definitions, exchanges=exchanges)
    return build_access_index(definitions, overview.rabbitmq_version or "", overview.erlang_version or "")


def _list_internal_exchanges(broker: Broker, definitions: Definitions) -> list[Exchange]:
    """Return the internal exchanges that polling has seen. RabbitMQ 4.3 omits them from its definitions export."""
    defined = {(exchange.vhost, exchange.name) for exchange in definitions.exchanges}
    rows = BrokerObject.objects.filter(broker=broker, kind="exchange", gone_ms=None)
    internal = []
    for vhost, name, stored in rows.values_list("vhost", "name", "detail").iterator():
        if (vhost, name) not in defined and not name.startswith("amq."):
            detail = msgspec.json.decode(bytes(stored), type=ExchangeDetail)
            if detail.internal:
                internal.append(Exchange(name, vhost, detail.type or "direct", internal=True))
    return internal


def _build_error_for_empty_definitions(broker: Broker, management: Management) -> BrokerError:
    """The usual cause is that the management user is not an administrator."""
    user = management.whoami()
    if "administrator" in user.tag_set:
        detail = f"The definitions from {broker.name} contain no permissions."
        return BrokerError(ErrorKind.NOT_RABBITMQ, detail, "Check the response of GET /api/definitions.")
    return build_admin_tag_required_error(broker, user.name)


def build_admin_tag_required_error(broker: Broker, user: str) -> ForbiddenError:
    detail = f"{user} needs the administrator tag to read permissions on {broker.name}."
    remedy = f"In the broker settings, enter a management user that has this tag. {NOT_ON_SHARED_PLANS}"
    return ForbiddenError(detail, remedy, missing_tag="administrator")
