"""Celery (Python) rejects a failed task without recording the exception."""

import re
from collections.abc import Iterator
from typing import Final

from brokers.rabbitmq.amqp.fields import Field
from brokers.rabbitmq.amqp.properties import (
    edit_properties,
)
from brokers.rabbitmq.libraries.access import UUID, ClientTraits, LibraryNeed
from brokers.rabbitmq.libraries.base import (
    Library,
    Message,
    Payload,
)

# A worker publishes to these exchanges only on request, for example to reply to `celery inspect`.
ON_REQUEST_EXCHANGES: Final = ("celery.pidbox", "reply.celery.pidbox", "celeryev")
# A worker's own queue. The groups are the text before and after the host name.
WORKER_QUEUE: Final = re.compile(r"([^@]*@).+(\.celery\.pidbox|\.dq2)")


def is_control_or_event_queue(name: str) -> bool:
    return name.startswith("celeryev.") or name.endswith(".pidbox")


def is_worker_tag(consumer_tag: str) -> bool:
    """Return whether a consumer tag has the form that Celery's workers, and other Kombu clients, use."""
    return consumer_tag.startswith("None") and consumer_tag[4:].isdecimal()


def _reset_retries(message: Message) -> Payload | None:
    if not message.headers.keys() >= {b"task", b"lang"} or message.get_text(b"retries") == "0":
        return None
    return Payload(edit_properties(message.properties, set_headers={b"retries": Field("I", 0)}), message.body)


def _list_needs(client: ClientTraits) -> Iterator[LibraryNeed]:
    names = client.queues | client.exchanges
    if "celery" not in names and not any(name == "celeryev" or name.endswith(".pidbox") for name in names):
        return
    for pattern in (r"(.+\.)?celery\.pidbox", r"celeryev(\..+)?"):
        yield LibraryNeed(pattern, "remote control and events, under any hostname")
    yield LibraryNeed(UUID, "result queues, which a retry also reads")
    yield LibraryNeed("celery_delayed_.+", "delayed retries on quorum queues")


LIBRARY: Final = Library(
    "Celery",
    marker_headers=(b"retries",),
    type_headers=(b"task",),
    other_headers=(b"lang",),
    marks_retries=True,
    restore=_reset_retries,
    retry_queues=r"celery_delayed_\d+",
    shared_delays=r"celery_delayed_(\d+|delivery)",
    helper_queues=("celery_delayed_*", "celeryev.*", "*.celery.pidbox"),
    list_needs=_list_needs,
    sends_only_to_peers=True,
    binds_targets=True,
)
