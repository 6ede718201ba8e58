"""Where permissions are read from: a running broker, or a definitions file."""

from __future__ import annotations

from typing import Final

import msgspec

from brokers.rabbitmq.errors import AnswerError, BrokerError, ErrorKind, ForbiddenError
from brokers.rabbitmq.management import Management
from brokers.rabbitmq.permissions.model import Access, Definitions, Exchange, Vhost, access_of
from brokers.registry.connections import acting_client, http_clients
from brokers.registry.details import ExchangeDetail
from brokers.registry.models import Broker, BrokerObject
from brokers.text_encoding import FileError, read_json

LARGEST: Final = 200_000_000


class DefinitionsError(Exception):
    """A file that holds no definitions; the message says why."""


def of_broker(broker: Broker) -> Access:
    """Return who may do what on a running broker. It takes an administrator of the broker. Raises BrokerError."""
    client = acting_client(broker)
    management = Management(http_clients(broker).endpoint, client=client)
    overview = management.overview()
    answer = management.get(["definitions"])
    try:
        definitions = msgspec.json.decode(answer.body, type=Definitions)
    except msgspec.MsgspecError as error:
        sentence = f"{broker.name} returned invalid definitions."
        raise AnswerError(ErrorKind.NOT_RABBITMQ, sentence, "Check the response of GET /api/definitions.") from error
    if not definitions.vhosts:
        raise _no_definitions(broker, management)
    exchanges = (*definitions.exchanges, *_internal(broker, definitions))
    definitions = msgspec.structs.replace(definitions, exchanges=exchanges)
    return access_of(definitions, overview.rabbitmq_version or "", overview.erlang_version or "")


def _internal(broker: Broker, definitions: Definitions) -> list[Exchange]:
    """Return the internal exchanges, which 4.3 leaves out of definitions: Warren knows them from its polls."""
    defined = {(exchange.vhost, exchange.name) for exchange in definitions.exchanges}
    rows = BrokerObject.objects.filter(broker=broker, kind="exchange", gone_ms=None)
    internal = []
    for vhost, name, stored in rows.values_list("vhost", "name", "detail").iterator():
        if (vhost, name) not in defined and not name.startswith("amq."):
            detail = msgspec.json.decode(bytes(stored), type=ExchangeDetail)
            if detail.internal:
                internal.append(Exchange(name, vhost, detail.type or "direct", internal=True))
    return internal


def _no_definitions(broker: Broker, management: Management) -> BrokerError:
    """Say why there are no definitions: a user without the tag gets an answer that has none."""
    user = management.whoami()
    if "administrator" in user.tag_set:
        sentence = f"The definitions from {broker.name} contain no permissions."
        return BrokerError(ErrorKind.NOT_RABBITMQ, sentence, "Check the response of GET /api/definitions.")
    return no_administrator(broker, user.name)


def no_administrator(broker: Broker, user: str) -> ForbiddenError:
    """Return the error for a user of Warren's that lacks the tag administrator."""
    sentence = f"{user} needs the administrator tag to read permissions on {broker.name}."
    remedy = "In the broker settings, enter a management user that has this tag."
    return ForbiddenError(sentence, remedy, missing_tag="administrator")


def of_file(data: bytes, rabbitmq: str, erlang: str) -> Access:
    """Return who may do what once a broker of these versions has imported a file. Raises DefinitionsError."""
    if len(data) > LARGEST:
        raise DefinitionsError(f"The file is larger than {LARGEST // 1_000_000} MB.")
    try:
        definitions = msgspec.convert(read_json(data), type=Definitions)
    except FileError as error:
        raise DefinitionsError(str(error)) from error
    except msgspec.ValidationError as error:
        raise DefinitionsError(f"Invalid definitions file: {error}.") from error
    if not definitions.vhosts and {row.vhost for row in definitions.permissions} == {"/"}:
        # Every broker has this vhost, and takes such a file.
        definitions = msgspec.structs.replace(definitions, vhosts=(Vhost("/"),))
    if not definitions.vhosts:
        raise DefinitionsError("The file has no vhosts. Export the definitions of the whole broker, not of one vhost.")
    return access_of(definitions, rabbitmq, erlang)
