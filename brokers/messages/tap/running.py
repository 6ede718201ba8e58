"""Runs a tap. One thread consumes, and another checks the source. Neither waits for the database or the viewer."""

import threading
from collections.abc import Callable
from contextlib import closing
from typing import Final

from brokers.core import clock
from brokers.messages.tap.buffer import TapBuffer, TokenBucket
from brokers.messages.tap.consumer import TapConsumer
from brokers.messages.tap.firehose import FirehoseFilter
from brokers.messages.tap.source import TapSource
from brokers.rabbitmq.amqp.address import Address
from brokers.rabbitmq.amqp.connection import connect
from brokers.rabbitmq.errors import UnreachableError
from brokers.rabbitmq.own_queues import TAP_CONNECTION_NAME

# If Warren hangs or its machine fails, RabbitMQ deletes the tap's queue within three heartbeat intervals.
_HEARTBEAT_S: Final = 5
_CHECK_INTERVAL_S: Final = 5.0
# Reading in batches saves CPU time on both sides.
_BATCH_S: Final = 0.02
_MISSED_PER_SECOND: Final = 300
_MISSED_IN_A_BURST: Final = 3000
_GAP_S: Final = 5.0


class Sampler:
    """Decides when a tap unbinds for a while, because the broker is making copies that its viewer can't read."""

    def __init__(self) -> None:
        self.unbound_s = 0.0
        self._allowance = TokenBucket(_MISSED_PER_SECOND, _MISSED_IN_A_BURST)
        self._missed = 0
        self._is_unbound = False
        self._resume_at = 0.0
        self._updated_at = clock.monotonic()

    def should_unbind(self, missed: int) -> bool:
        """`missed` is the tap's total so far."""
        now = clock.monotonic()
        if self._is_unbound:
            self.unbound_s += now - self._updated_at
            self._is_unbound = now < self._resume_at
        elif self._allowance.spend(missed - self._missed) < 0:
            self._is_unbound = True
            self._resume_at = now + _GAP_S
            # The traffic is known to be heavy, so the next sample is short.
            self._allowance = TokenBucket(_MISSED_PER_SECOND, _MISSED_PER_SECOND)
        self._missed = missed
        self._updated_at = now
        return self._is_unbound


class Tap:
    """A context manager. The tap runs until `stopping` is set, and sets it if it fails.

    Leaving the block removes the tap from the broker, and raises the first error of either thread.
    """

    def __init__(self, source: TapSource, address: Address, buffer: TapBuffer, stopping: threading.Event) -> None:
        self.source = source
        self.has_started = False
        self.sampler = Sampler()
        self.firehose = None if source.is_stream else FirehoseFilter(source.target)
        self._address = address
        self._buffer = buffer
        self._stopping = stopping
        self._errors: list[Exception] = []

    def __enter__(self) -> Tap:
        self._consuming = self._start_thread(self._consume)
        if self.firehose:
            self._start_thread(self._check_source)
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        self._stopping.set()
        self._consuming.join()
        if self._errors and kind is None:
            if self.firehose and self.has_started and isinstance(self._errors[0], UnreachableError):
                self.source.check_exchange_names()
            with self.source.protocol_choice.watch():
                raise self._errors[0]

    def _start_thread(self, work: Callable[[], None]) -> threading.Thread:
        thread = threading.Thread(target=self._run_and_stop, args=[work], name="tap", daemon=True)
        thread.start()
        return thread

    def _run_and_stop(self, work: Callable[[], None]) -> None:
        try:
            work()
        except Exception as error:  # noqa: BLE001 - raised again by __exit__
            self._errors.append(error)
        self._stopping.set()

    def _consume(self) -> None:
        name = self.source.tap_name if self.firehose else self.source.target.name
        with closing(connect(self._address, TAP_CONNECTION_NAME, heartbeat_s=_HEARTBEAT_S)) as connection:
            consumer = TapConsumer(connection, self.source.protocol, name, self._buffer, self.firehose)
            self._run_and_stop(lambda: self._receive(consumer))
            consumer.remove_queue()

    def _receive(self, consumer: TapConsumer) -> None:
        while not self._stopping.wait(_BATCH_S):
            if self.firehose:
                consumer.set_bound(is_bound=not self.sampler.should_unbind(self._buffer.missed))
            self.has_started = True
            consumer.receive(0.05)
            consumer.check()

    def _check_source(self) -> None:
        while not self._stopping.wait(_CHECK_INTERVAL_S):
            self.source.check()
