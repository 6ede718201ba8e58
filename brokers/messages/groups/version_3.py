"""Computes the key that grouping version 3 (Warren 1.1) gave a message.

This reproduces that version's misreadings on purpose.
"""

from __future__ import annotations

import re
from dataclasses import replace
from typing import Final
from urllib.parse import unquote

from brokers.messages.groups.grouping import group_failure
from brokers.rabbitmq.amqp.fields import CodecError
from brokers.rabbitmq.amqp.properties import decode_headers
from brokers.rabbitmq.dead_letters.deaths import DEATH, FAILED_IN, find_message_origin, parse_deaths
from brokers.rabbitmq.dead_letters.queues import is_named_like_delay_queue
from brokers.rabbitmq.libraries import Failure, catalog, masstransit, read_failure
from brokers.rabbitmq.libraries.base import Message
from brokers.rabbitmq.libraries.failures import find_library_record, is_rejection
from brokers.rabbitmq.libraries.mapping import NOT_MAPPED, MappedValues

# A queue and a dead-letter reason.
_Source = tuple[str, str]
_UNKNOWN: Final = ("", "")
# These parts of a name didn't mark a dead-letter queue yet.
_ERROR_AFFIX: Final = re.compile(r"^error(?=\.)|(?<=\.)error$", re.IGNORECASE)


def compute_key(properties: bytes, body: bytes, decoded: object = None, mapped: MappedValues = NOT_MAPPED) -> str:
    """Return a message's group key under version 3. Never raises."""
    message = catalog.read_message(properties, body, decoded)
    return group_failure(message, _read_failure(message), *_read_source(message), mapped).key


def _read_failure(message: Message) -> Failure:
    # MassTransit's skipped messages had no error.
    libraries = tuple(library for library in message.libraries if library is not masstransit.LIBRARY)
    failure = read_failure(replace(message, libraries=libraries))
    # The text of Spring's retry wrapper hid the root cause's text.
    text = message.find_text(catalog.MESSAGE_HEADERS)[1]
    return failure._replace(message=text) if text and failure.trace else failure


def _read_source(message: Message) -> _Source:
    if FAILED_IN in message.headers and DEATH not in message.headers:
        reason, _, queue = message.get_text(FAILED_IN).partition(":")
        return queue, reason
    queue = message.get_text(b"x-first-death-queue")
    reason = message.get_text(b"x-first-death-reason")
    if reason == "rejected":
        return queue, reason
    by_broker = _read_deaths(message)
    by_library = _read_library_record(message)
    if by_broker and by_library and (by_broker[0] == by_library[0] or _is_rejection(*by_broker)):
        return by_broker
    first = _UNKNOWN if catalog.is_delay_queue(queue) else (queue, reason)
    return by_library or by_broker or first


def _read_library_record(message: Message) -> _Source | None:
    record = find_library_record(message)
    if record is None:
        return None
    # Wolverine's listener ID was part of the queue's name.
    listener = unquote(message.get_text(b"original-destination").partition("://queue/")[2])
    if listener.startswith(f"{record.queue}?"):
        return listener, record.reason
    return record.queue, record.reason


def _read_deaths(message: Message) -> _Source | None:
    try:
        headers = decode_headers(message.properties)
    except CodecError:
        return None
    origin = find_message_origin(headers)
    if origin is None:
        return None
    if origin.reason == "expired":
        deaths = [(death.queue, death.reason) for death in parse_deaths(headers) if death.routing_keys]
        if catalog.is_delay_queue(origin.queue):
            failures = ((queue, why) for queue, why in deaths if why != "expired" or not catalog.is_delay_queue(queue))
            return next(failures, None)
        for queue, reason in deaths:
            if _is_rejection(queue, reason) and (reason == "rejected" or is_named_like_delay_queue(origin.queue)):
                return queue, reason
    return origin.queue, origin.reason


def _is_rejection(queue: str, reason: str) -> bool:
    return is_rejection(_ERROR_AFFIX.sub("x", queue), reason)
