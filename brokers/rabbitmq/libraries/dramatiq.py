"""Dramatiq (Python) retries a task through `QUEUE.DQ`, and finally rejects it into `QUEUE.XQ`.

Each retry adds the traceback and a counter to the body's options, and drops all headers.
"""

from collections.abc import Iterator, Mapping
from typing import Any, Final

from brokers.rabbitmq.libraries.access import ClientTraits, LibraryNeed, escape_name
from brokers.rabbitmq.libraries.base import (
    Failure,
    Library,
    Message,
    Payload,
    get_object,
    get_text,
    remove_json_fields,
)

_RETRY_OPTIONS: Final = frozenset({"retries", "traceback", "requeue_timestamp"})


def is_delay_queue(name: str, arguments: Mapping[str, Any]) -> bool:
    """Return whether a queue is one that Dramatiq uses for delayed tasks.

    Dramatiq's workers leave the messages from such a queue unacked until the tasks are due.
    """
    return name.endswith(".DQ") and arguments.get("x-dead-letter-routing-key") == f"{name.removesuffix('.DQ')}.XQ"


def _read_failure(message: Message) -> Failure | None:
    trace = get_text(message.document, "options", "traceback")
    evidence = ("body: options.traceback",) if trace else ()
    return Failure(trace=trace, evidence=evidence, message_type=get_text(message.document, "actor_name"))


def _reset_retries(message: Message) -> Payload | None:
    if "actor_name" not in message.document or _RETRY_OPTIONS.isdisjoint(get_object(message.document, "options")):
        return None
    return Payload(message.properties, remove_json_fields(message.body, "options", _RETRY_OPTIONS))


def _list_needs(client: ClientTraits) -> Iterator[LibraryNeed]:
    for queue in sorted(client.consumed):
        if f"{queue}.DQ" in client.consumed:
            yield LibraryNeed(rf"{escape_name(queue)}\.[DX]Q", "delayed retries and dead letters")


LIBRARY: Final = Library(
    "Dramatiq",
    first_fields=("queue_name", "actor_name"),
    read_failure=_read_failure,
    marks_retries=True,
    restore=_reset_retries,
    error_queue_suffixes=(".XQ",),
    retry_queues=r"{queue}\.DQ",
    helper_queues=("*.DQ",),
    drops_headers=True,
    id_field="message_id",
    list_needs=_list_needs,
    sends_only_to_peers=True,
)
