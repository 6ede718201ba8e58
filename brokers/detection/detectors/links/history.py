"""Judges a shovel or federation link by its recent statuses."""

import re
from enum import StrEnum
from typing import Final

import msgspec

from brokers.core.clock import MINUTE_MS
from brokers.rabbitmq.management.links import Link, LinkState

# A link reconnects sooner after a restart at either end.
_DOWN_MS: Final = 110_000
# A rolling restart of three nodes can restart a link three times.
_RESTARTS: Final = 4
_FAILED_CHECKS: Final = 5
_WINDOW_MS: Final = 10 * MINUTE_MS
_STABLE_MS: Final = 3 * MINUTE_MS
# RabbitMQ's own text can contain passwords, hosts and other vhosts, so it is never stored.
_REASONS: Final = {
    "auth_failure|login was refused": "Its username or password was refused.",
    "access.refused|not.allowed": "Access to a vhost, queue or exchange was refused.",
    "not.found|missing": "A queue or exchange doesn’t exist.",
    "precondition.failed": "A queue or exchange exists with different arguments.",
    "tls|certificate": "The TLS handshake failed.",
    "nxdomain|unknown.host": "A hostname can’t be resolved.",
    "econnrefused": "The connection was refused.",
    "timeout|etimedout|unreach": "The other broker isn’t responding.",
    "connect to source": "It can’t connect to its source.",
    "connect to destination": "It can’t connect to its destination.",
}


class Fault(StrEnum):
    NONE = ""
    FAILED = "failed"
    STARTING = "starting"
    BLOCKED = "blocked"
    FLAPPING = "flapping"
    # Either deleted or unable to connect.
    UNLISTED = "unlisted"


class LinkHistory(msgspec.Struct, omit_defaults=True):
    fault: Fault = Fault.NONE
    reason: str = ""
    # Since when the link has not been running, and since when it has not been listed.
    down_ms: int = 0
    unlisted_ms: int = 0
    # When the link appeared or last had a message limit. It is 0 if the link was there from the start.
    new_ms: int = 0
    # RabbitMQ's timestamp of the last start.
    started: str = ""
    restarts_ms: list[int] = []
    failures_ms: list[int] = []
    # RabbitMQ reports these only while a shovel is running.
    endpoints: tuple[tuple[str, str, str], ...] = ()

    @property
    def since_ms(self) -> int:
        if self.fault is Fault.UNLISTED:
            return self.unlisted_ms
        return self.restarts_ms[0] if self.fault is Fault.FLAPPING else self.down_ms

    def add_status(self, link: Link, now_ms: int) -> None:
        self.unlisted_ms = 0
        if link.remaining is not None:
            self.new_ms = now_ms
        self.endpoints = link.endpoints or self.endpoints
        if link.reason:
            self.reason = next((text for key, text in _REASONS.items() if re.search(key, link.reason.lower())), "")
        if link.state in {LinkState.FAILED, LinkState.STARTING, LinkState.BLOCKED}:
            self.down_ms = self.down_ms or now_ms
            # Only short outages count toward flapping, or a link would flap after it has recovered from a long one.
            self.failures_ms = [*self.failures_ms, now_ms] if now_ms - self.down_ms < _DOWN_MS else []
        else:
            # A shovel with a message limit is created again for each run.
            if (self.down_ms or self.started not in {"", link.changed_at}) and link.remaining is None:
                self.restarts_ms.append(now_ms)
            self.down_ms = 0
            self.started = link.changed_at
        self._forget_old_trouble(now_ms)
        self.fault = self._judge(link, now_ms)

    def _forget_old_trouble(self, now_ms: int) -> None:
        is_stable = not self.down_ms and now_ms - max(self.restarts_ms, default=0) >= _STABLE_MS
        oldest_ms = now_ms if is_stable else now_ms - _WINDOW_MS
        self.restarts_ms = [at_ms for at_ms in self.restarts_ms if at_ms > oldest_ms]
        self.failures_ms = [at_ms for at_ms in self.failures_ms if at_ms > oldest_ms]
        if is_stable:
            self.reason = ""

    def _judge(self, link: Link, now_ms: int) -> Fault:
        if self.down_ms and now_ms - self.down_ms >= _DOWN_MS:
            # A failed link is starting during each new attempt.
            is_retry = link.state is LinkState.STARTING and self.fault is Fault.FAILED
            return Fault.FAILED if is_retry else Fault(link.state.value)
        restarts = len(self.restarts_ms)
        if restarts >= _RESTARTS or (restarts and len(self.failures_ms) >= _FAILED_CHECKS):
            return Fault.FLAPPING
        return Fault.NONE
