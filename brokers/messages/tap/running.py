"""Runs a tap. One thread consumes, and another follows the bindings. Neither waits for the database or the viewer."""

from __future__ import annotations

import logging
import threading
from collections.abc import Callable
from contextlib import closing
from typing import Final

from brokers.core import clock
from brokers.messages.errors import TapError
from brokers.messages.tap.bindings import BindingCopy
from brokers.messages.tap.buffer import TapBuffer
from brokers.messages.tap.consumer import TOO_FAST, TapConsumer
from brokers.messages.tap.custody import Custody, RouteCheck
from brokers.messages.tap.plan import build_plan
from brokers.messages.tap.sampling import Sampler
from brokers.messages.tap.source import TapSource
from brokers.rabbitmq.amqp.address import Address
from brokers.rabbitmq.amqp.connection import connect
from brokers.rabbitmq.own_queues import TAP_CONNECTION_NAME

# If Warren hangs or its machine fails, RabbitMQ deletes the tap's queue within three heartbeat intervals.
_HEARTBEAT_S: Final = 5
# How late a check of the bindings may be.
_OVERDUE_S: Final = 4.0
_FULL_CHECK_INTERVAL_S: Final = 5.0
# Reading in batches saves CPU time on both sides.
_BATCH_S: Final = 0.02

logger = logging.getLogger(__name__)


class Tap:
    """A context manager. The tap runs until `stopping` is set, and sets it if it fails.

    Leaving the block removes the tap from the broker, and raises the first error of either thread. Then call `finish`.
    """

    def __init__(self, source: TapSource, address: Address, buffer: TapBuffer, stopping: threading.Event) -> None:
        self.plan = build_plan(source)
        self.is_bound = False
        self.sampler = Sampler()
        self.may_have_exchange = False
        self.source = source
        self._address = address
        self._buffer = buffer
        self._stopping = stopping
        self._errors: list[Exception] = []
        # Replaced after each check. None until the first.
        self._wanted: set[BindingCopy] | None = None
        self._checked_at = 0.0
        self.custody = Custody(source.version)
        self._following: threading.Thread | None = None
        # The copies that were bound since the tap's queue was last drained.
        self._undrained: set[BindingCopy] = set()
        self._is_drained = False
        # Exists during a release, and is set once the tap is unbound.
        self._released: threading.Event | None = None
        self._resumed_at = 0.0

    def __enter__(self) -> Tap:
        self._consuming = self._start_thread(self._consume)
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        self._stopping.set()
        self._consuming.join()
        if self._errors and kind is None:
            raise self._errors[0]

    def release(self) -> bool:
        """Stay unbound until `resume`. Return whether the tap is unbound yet."""
        self._released = self._released or threading.Event()
        return self.source.is_stream or self._released.is_set()

    def resume(self) -> None:
        self._resumed_at = clock.monotonic()
        self._released = None

    def finish(self) -> None:
        """Check the bindings once more after the tap was removed. If that fails, they all count as lost."""
        following = self._following
        if following is None:
            return
        removed_at = clock.monotonic()
        if len(self.custody) or not self._is_drained or self.source.policy_warning:
            following.join(_OVERDUE_S)
            if not following.is_alive():
                self._start_thread(self.source.refresh_selection).join(_OVERDUE_S)
            while self.source.checks:
                self._settle(self.source.checks.popleft(), is_drained=self._is_drained)
            if self.custody.last_check.started_at < removed_at:
                logger.info("A live tap ended without a last check of its bindings: %s", self._errors or "timed out")
                self._settle(RouteCheck(removed_at), is_drained=self._is_drained)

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
        source = self.source
        name = source.target.name if source.is_stream else source.tap_name
        with closing(connect(self._address, TAP_CONNECTION_NAME, heartbeat_s=_HEARTBEAT_S)) as connection:
            self.may_have_exchange = not source.is_stream
            consumer = TapConsumer(connection, name, self._buffer, self.custody, is_stream=source.is_stream)
            if source.is_stream:
                self.is_bound = True
            else:
                self._following = self._start_thread(lambda: self._follow_bindings(consumer))
            self._run_and_stop(lambda: self._receive(consumer))
            self._is_drained = consumer.remove_queue()
            self.may_have_exchange = False

    def _receive(self, consumer: TapConsumer) -> None:
        applied = None
        while not self._stopping.wait(_BATCH_S):
            consumer.receive(0.05)
            consumer.check()
            wanted = self._wanted
            if wanted is None:
                continue
            if clock.monotonic() - self._checked_at > self.source.check_interval_s + _OVERDUE_S:
                raise TapError("Warren couldn’t check the bindings in time. The broker or Warren may be overloaded.")
            self._apply_checks(consumer)
            if released := self._released:
                self.source.interrupted |= {copy.exchange for copy in consumer.bound}
                consumer.unbind_all_except(())
                # Waiting for one more check avoids needless safety copies.
                if not len(self.custody) or self.source.check_interval_s > _OVERDUE_S:
                    released.set()
            elif wanted is not applied and self.custody.last_check.started_at > self._resumed_at:
                applied = wanted
                self._apply_bindings(consumer, wanted)

    def _apply_checks(self, consumer: TapConsumer) -> None:
        """After an error, the check stays for `finish`."""
        checks = self.source.checks
        while checks and not self._stopping.is_set():
            lost = self.custody.find_lost_copies(checks[0]) & self._undrained
            if lost:
                consumer.unbind_all_except({route.copy for route in checks[0].routes})
                if not consumer.drain():
                    raise TapError(TOO_FAST)
            self._settle(checks.popleft(), is_drained=True)
            self._undrained -= lost - consumer.bound

    def _settle(self, check: RouteCheck, *, is_drained: bool) -> None:
        was_bound = not self._undrained.isdisjoint(self.custody.find_lost_copies(check))
        may_drop = bool(self.source.policy_warning) or not is_drained
        self.custody.settle(check, has_uncounted=was_bound and may_drop)

    def _apply_bindings(self, consumer: TapConsumer, wanted: set[BindingCopy]) -> None:
        consumer.unbind_all_except(wanted)
        # The last check can be newer than `wanted`.
        routed = {route.copy for route in self.custody.last_check.routes}
        for copy in (wanted & routed) - consumer.bound - consumer.forbidden:
            if wanted is not self._wanted or self._stopping.is_set():
                return
            self._undrained.add(copy)
            consumer.bind(copy)
            consumer.receive()
            consumer.check()
        self.plan = build_plan(self.source, consumer.forbidden)
        if not self.is_bound and not self.plan.can_start:
            raise TapError(self.plan.refusal)
        self.is_bound = True

    def _follow_bindings(self, consumer: TapConsumer) -> None:
        source = self.source
        full_check_at = 0.0
        while not self._stopping.is_set():
            verified = set(self._wanted or ())
            is_full_check = clock.monotonic() >= full_check_at
            vanished = self._run_full_check(consumer.bound & verified) if is_full_check else set()
            source.refresh_selection()
            selected = set(source.selection.copies)
            source.interrupted |= {copy.exchange for copy in vanished & selected}
            # The search for cycles reads the whole topology, so it is too expensive for every check.
            can_bind = is_full_check or not source.may_have_cycles
            if self.sampler.should_unbind(self._buffer.missed, len(selected), can_bind=can_bind):
                selected = set()
            if selected - verified and can_bind:
                if self._wanted is not None:
                    self._set_wanted(verified & selected)
                source.verify_selection()
                verified = selected = set(source.selection.copies)
            self._set_wanted((verified & selected) - vanished)
            if is_full_check:
                full_check_at = clock.monotonic() + _FULL_CHECK_INTERVAL_S
            self._stopping.wait(source.check_interval_s)

    def _run_full_check(self, bound: frozenset[BindingCopy]) -> set[BindingCopy]:
        """Return the copies that are gone, as after an exchange was deleted and declared again between two checks."""
        self.source.fetch_target()
        self.source.check_policies()
        existing = self.source.list_tap_bindings()
        return {copy for copy in bound if (copy.exchange, copy.key) not in existing}

    def _set_wanted(self, copies: set[BindingCopy]) -> None:
        self._checked_at = clock.monotonic()
        self._wanted = copies
