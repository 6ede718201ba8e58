"""MassTransit (.NET) moves a message to `QUEUE_error` or `QUEUE_skipped`, with headers about the fault and the host."""

from collections.abc import Iterator
from typing import Final
from urllib.parse import unquote

from brokers.rabbitmq.dead_letters.deaths import Origin
from brokers.rabbitmq.libraries.access import ClientTraits, LibraryNeed
from brokers.rabbitmq.libraries.base import (
    Failure,
    Library,
    Message,
    Payload,
    build_queue_origin,
    get_object,
    remove_json_fields,
)

_ADDRESS: Final = b"MT-Fault-InputAddress"
_REASON: Final = b"MT-Reason"
_TYPES: Final = b"MT-MessageType"
_REDELIVERIES: Final = "MT-Redelivery-Count"


def _read_skipped(message: Message) -> Failure | None:
    if message.get_text(_REASON) != "dead-letter":
        return None
    skipped = Failure(message="No consumer for this message type", evidence=(_REASON.decode(),))
    # The message's own type comes before its base types.
    match message.document.get("messageType"):
        case [str(message_type), *_]:
            return skipped._replace(message_type=message_type)
    # Raw JSON has no envelope.
    return skipped._replace(message_type=message.get_text(_TYPES))


def _read_origin(message: Message) -> Origin | None:
    # rabbitmq://host/vhost/queue?durable=true
    return build_queue_origin(unquote(message.get_text(_ADDRESS).partition("?")[0].rpartition("/")[2]))


def _reset_redeliveries(message: Message) -> Payload | None:
    if "messageType" not in message.document or _REDELIVERIES not in get_object(message.document, "headers"):
        return None
    return Payload(message.properties, remove_json_fields(message.body, "headers", {_REDELIVERIES}))


def _list_needs(client: ClientTraits) -> Iterator[LibraryNeed]:
    # Each queue has an exchange of the same name, which is bound to message types such as "Shop:OrderPaid".
    if client.consumed & client.exchanges and any(":" in name for name in client.exchanges - client.consumed):
        yield LibraryNeed("MassTransit:.+", "fault events")
        yield LibraryNeed(r"MassTransit\.[\w.]+:.+", "routing slip and job events")
        yield LibraryNeed(".+_bus_[a-z0-9]{26}", "responses and faults for requests")


LIBRARY: Final = Library(
    "MassTransit",
    marker_headers=(_ADDRESS, _REASON),
    exception_headers=(b"MT-Fault-ExceptionType",),
    message_headers=(b"MT-Fault-Message",),
    trace_headers=(b"MT-Fault-StackTrace",),
    type_headers=(b"MT-Fault-MessageType",),
    failure_time_headers=(b"MT-Fault-Timestamp",),
    other_headers=(_TYPES,),
    read_failure=_read_skipped,
    read_origin=_read_origin,
    # MT-Fault-Address and MT-Host-Info come from the sender.
    reset_headers=rb"MT-(Reason|Fault-(?!Address$).+|Host-(?!Info$).+)",
    error_queue_suffixes=("_error", "_skipped"),
    list_needs=_list_needs,
)
# MassTransit reads the count from the JSON envelope, if there is one. Only these messages need their body parsed.
REDELIVERED: Final = Library(
    "MassTransit",
    marker_headers=(_REDELIVERIES.encode(),),
    marks_retries=True,
    restore=_reset_redeliveries,
    reset_headers=_REDELIVERIES.encode(),
)
