"""The ways in which a queue can be worked, and the queues whose library reveals the way."""

from enum import StrEnum
from typing import Final, NamedTuple

from brokers.rabbitmq.libraries import celery
from brokers.rabbitmq.libraries.generated_names import NameOrigin, find_name_origin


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


def recognize_client_queue(name: str, *, is_temporary: bool, is_subscription: bool) -> LibraryPattern | None:
    """Recognize a queue that one client declared for itself, and that nobody else is meant to consume.

    A subscription is bound to a fanout exchange, and was declared to be deleted once it is unused.
    """
    if name.startswith("mqtt-subscription-"):
        return LibraryPattern(WorkPattern.INTERMITTENT, "MQTT session")
    if celery.is_control_or_event_queue(name):
        return LibraryPattern(WorkPattern.INTERMITTENT, "Celery")
    if is_subscription or (is_temporary and find_name_origin(name) is not NameOrigin.CHOSEN):
        return LibraryPattern(WorkPattern.INTERMITTENT, "temporary queue")
    return None
