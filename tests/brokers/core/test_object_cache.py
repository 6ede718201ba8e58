"""Temporary queues don't fill the caches for good."""

from brokers.registry.details import get_queue_detail
from dashboard.core.config.heap import release_unused_memory


def test_decoded_settings_are_released_every_15_minutes(clock):
    clock.advance(1800)
    release_unused_memory()
    first = get_queue_detail(b'{"type":"classic"}')
    release_unused_memory()
    assert get_queue_detail(b'{"type":"classic"}') is first
    clock.advance(900)
    release_unused_memory()
    assert get_queue_detail(b'{"type":"classic"}') is not first
