"""Splits messages into batches that fit in memory, whatever their number and size."""

from collections.abc import Callable, Iterable, Iterator
from typing import Final

# A job holds a few batches at a time: those that it has read, is sending and is storing.
BATCH_BYTES: Final = 8 << 20


def split_into_batches[T](
    messages: Iterable[T], get_size: Callable[[T], int], max_count: int, max_bytes: int = BATCH_BYTES
) -> Iterator[list[T]]:
    """Yield the messages in order. One that is larger than `max_bytes` gets its own batch."""
    batch: list[T] = []
    total = 0
    for message in messages:
        size = get_size(message)
        if batch and (len(batch) == max_count or total + size > max_bytes):
            yield batch
            batch = []
            total = 0
        batch.append(message)
        total += size
    if batch:
        yield batch
