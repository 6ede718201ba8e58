"""The ways in which a queue can be worked, and the queues whose library reveals the way."""

from __future__ import annotations

import re
from enum import StrEnum
from typing import Final, NamedTuple

from brokers.libraries import celery


class WorkPattern(StrEnum):
    """How clients consume a queue. The values are stored, and used in the API and in team files."""

    SUBSCRIBED = "subscribed"
    POLLED = "polled"
    BATCH = "batch"
    LONG_JOBS = "long_jobs"
    SCHEDULED = "scheduled"
    # The queue belongs to one client, which may be offline or gone for good.
    INTERMITTENT = "intermittent"


class LibraryPattern(NamedTuple):
    """A work pattern, and the library or convention that implies it."""

    pattern: WorkPattern
    library: str


CELERY: Final = LibraryPattern(WorkPattern.SCHEDULED, "Celery")
DRAMATIQ: Final = LibraryPattern(WorkPattern.SCHEDULED, "Dramatiq")
SYMFONY: Final = LibraryPattern(WorkPattern.POLLED, "Symfony Messenger")

# A server-generated name, a random ID or a Kubernetes pod's suffix.
_PER_INSTANCE: Final = re.compile(
    r"^amq\.gen-|(?<![0-9a-z])(?=[a-f]*\d)[0-9a-f]{8,}(?![0-9a-z])|-[bcdfghj-np-tv-xz2-9]{5}\Z", re.IGNORECASE
)


def recognize_client_queue(name: str, *, is_temporary: bool, is_broadcast: bool) -> LibraryPattern | None:
    """Recognize a queue that one client declared for itself, and that nobody else is meant to consume.

    RabbitMQ deletes a temporary queue once it is unused. A broadcast queue is bound to a fanout exchange.
    """
    if name.startswith("mqtt-subscription-"):
        return LibraryPattern(WorkPattern.INTERMITTENT, "MQTT session")
    if celery.is_control_or_event_queue(name):
        return LibraryPattern(WorkPattern.INTERMITTENT, "Celery")
    if is_temporary and (is_broadcast or _PER_INSTANCE.search(name)):
        return LibraryPattern(WorkPattern.INTERMITTENT, "temporary queue")
    return None
