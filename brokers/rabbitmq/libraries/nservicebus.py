"""NServiceBus (.NET). Like ServiceControl's retry, a replay removes the failure headers and the retry counters."""

from collections.abc import Iterator
from typing import Final

from brokers.rabbitmq.dead_letters.deaths import Origin
from brokers.rabbitmq.libraries.access import ClientTraits, LibraryNeed
from brokers.rabbitmq.libraries.base import (
    Library,
    Message,
    build_queue_origin,
)

_QUEUE: Final = b"NServiceBus.FailedQ"


def _read_origin(message: Message) -> Origin | None:
    # The address can end in @machine.
    return build_queue_origin(message.get_text(_QUEUE).partition("@")[0])


def _list_needs(client: ClientTraits) -> Iterator[LibraryNeed]:
    if "NServiceBus" in client.products or any(name.startswith("nsb.") for name in client.exchanges):
        yield LibraryNeed(r"nsb\..+", "delayed retries")
        for name in ("error", "audit"):
            yield LibraryNeed(name, "the error and audit queues")


LIBRARY: Final = Library(
    "NServiceBus",
    marker_headers=(_QUEUE,),
    exception_headers=(b"NServiceBus.ExceptionInfo.ExceptionType",),
    message_headers=(b"NServiceBus.ExceptionInfo.Message",),
    trace_headers=(b"NServiceBus.ExceptionInfo.StackTrace",),
    type_headers=(b"NServiceBus.EnclosedMessageTypes",),
    failure_time_headers=(b"NServiceBus.TimeOfFailure",),
    read_origin=_read_origin,
    reset_headers=(
        rb"NServiceBus\.(FailedQ|TimeOfFailure|ExceptionInfo\..+|Retries.*|Timeout\.Expire)|ServiceControl\.EditOf"
    ),
    retry_queues=r"nsb\.(v2\.)?delay-level-\d+",
    shared_delays=r"nsb\.(v2\.)?delay-(level-\d+|delivery)",
    helper_queues=("nsb.*delay-level-*",),
    list_needs=_list_needs,
)
