"""Unread deliveries keep their order and content, wherever they wait."""

import errno
import os
import random
import tracemalloc

import pytest

from brokers.messages.reading.consuming import delivery_buffer
from brokers.messages.reading.consuming.delivery_buffer import DeliveryBuffer
from brokers.rabbitmq.amqp.channel import Delivery


@pytest.fixture
def buffer(monkeypatch):
    monkeypatch.setattr(delivery_buffer, "MEMORY_BYTES", 250_000)
    monkeypatch.setattr(delivery_buffer, "BATCH_BYTES", 150_000)
    return DeliveryBuffer()


def build_delivery(tag):
    return Delivery(tag, tag % 2 == 0, b"orders", b"key", b"\0\0", random.Random(tag).randbytes(100_000))


def test_deliveries_beyond_the_limit_leave_memory_and_return_in_order(buffer):
    tracemalloc.start()
    for tag in range(1, 41):
        buffer.append(build_delivery(tag))
    held, _ = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    assert held < 1_000_000
    assert (len(buffer), buffer.size, buffer.last_tag) == (40, 40 * 100_002, 40)

    read = buffer.pop_batch()
    assert len(read) == 2
    buffer.append(build_delivery(41))
    while buffer:
        read += buffer.pop_batch()
    assert read == [build_delivery(tag) for tag in range(1, 42)]
    assert (buffer.size, buffer.last_tag) == (0, 0)


def test_full_disk_loses_no_delivery(buffer, monkeypatch, caplog):
    write = os.pwrite

    def write_until_full(descriptor, data, offset):
        if offset >= 150_000:
            raise OSError(errno.ENOSPC, "No space left on device")
        return write(descriptor, data[:50_000], offset)

    monkeypatch.setattr(os, "pwrite", write_until_full)
    deliveries = [build_delivery(tag) for tag in range(1, 7)]
    for delivery in deliveries:
        buffer.append(delivery)
    assert [*buffer.pop_batch(), *buffer.pop_batch(), *buffer.pop_batch()] == deliveries
    assert "No space left on device" in caplog.text
