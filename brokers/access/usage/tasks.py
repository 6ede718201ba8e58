"""Celery tasks that start event listeners and delete old usage data."""

from functools import cache
from typing import TYPE_CHECKING, Final

from celery.signals import worker_shutdown, worker_shutting_down

from brokers.access.usage.models import ChangeEvent, CoveredPeriod, Observation
from brokers.core import clock
from brokers.core.batch_delete import KEEPS_MS, delete_in_batches
from brokers.core.clock import DAY_MS
from brokers.registry.models import Broker

if TYPE_CHECKING:
    from brokers.access.usage.listener import ListenerThreads

_KEEP_AUTHORS_MS: Final = 2 * DAY_MS


@cache
def _get_listeners() -> ListenerThreads:
    from brokers.access.usage.listener import ListenerThreads  # noqa: PLC0415 - most installations never enable a listener

    listeners = ListenerThreads()
    worker_shutting_down.connect(lambda **_: listeners.stop(), weak=False)
    worker_shutdown.connect(lambda **_: listeners.stop(2), weak=False)
    return listeners


def start_listeners() -> int:
    return _get_listeners().start_due_listeners()


def delete_old_usage() -> int:
    """Delete usage data that is older than 400 days, and change events that are older than two days."""
    now = clock.now_ms()
    return (
        delete_in_batches(Observation.objects.filter(last_ms__lt=now - KEEPS_MS))
        + delete_in_batches(CoveredPeriod.objects.filter(broker__in=Broker.objects.all(), to_ms__lt=now - KEEPS_MS))
        + delete_in_batches(ChangeEvent.objects.filter(at_ms__lt=now - _KEEP_AUTHORS_MS))
    )
