"""Generates an application and its failed messages from a seed."""

import random
import re
from dataclasses import dataclass

WORK = "work"
DLQ = "work.dlq"

_MORE_THAN_THE_BACKLOG_LIMIT = 600
_EXCHANGES = ("default", "direct", "topic", "topic", "fanout", "headers", "exchange-to-exchange", "alternate")
_SUBSCRIBERS = ((), (), ("same",), ("all",), ("one key",), ("unrelated",), ("same", "all"))
_QUEUE_TYPES = ("classic", "quorum")
_OVERFLOW_MODES = ("drop-head", "reject-publish", "reject-publish-dlx")
_ORIGIN_PATTERNS = (".*", "^{}$", "^{}$", "^{}", "^({}|work)$", r"^({}|amq\.default)$", r"^{}$|^warren\.replay\.")
_LADDER_PATTERNS = {"exchanges": r"^retry\.", "expiring": r"^amq\.default$"}


@dataclass(frozen=True)
class Target:
    """The queue in which the messages failed."""

    queue_type: str = "classic"
    ttl_ms: int | None = None
    expires_ms: int | None = None
    max_length: int | None = None
    overflow: str | None = None
    uses_policy: bool = False
    # How many other messages are waiting when the replay starts.
    backlog: int = 0


@dataclass(frozen=True)
class Consumer:
    # "running", "slow" or "stopped". A stopped consumer starts after the job has ended or paused.
    state: str = "running"
    # "none", "reject", "received" (through the received exchange and key) or "ladder".
    retry: str = "none"
    # "exchanges" (one per step), "expiring" (a delay queue with x-expires) or "ring" (the queue's dead-letter route).
    ladder: str = ""
    write: str = ".*"
    prefetch: int = 1
    auto_ack: bool = False
    # The messages whose first attempt after the replay fails.
    failing: frozenset[int] = frozenset()

    def may_write(self, exchange: str) -> bool:
        return bool(re.search(self.write, exchange or "amq.default"))


@dataclass(frozen=True)
class Scenario:
    seed: int = 0
    count: int = 2
    exchange_type: str = "topic"
    # What each other queue subscribes to: the "same" messages, "all" (#), "one key" or "unrelated" ones.
    subscribers: tuple[str, ...] = ()
    # The publisher sends through a delay queue with x-expires.
    is_scheduled: bool = False
    # A dead-letter exchange ("default", "fanout" or "topic"), or the consumer has "republished" or "parked" them.
    failure_route: str = "default"
    dlq_type: str = "classic"
    target: Target = Target()
    consumer: Consumer = Consumer()
    is_administrator: bool = True
    from_archive: bool = False
    # The dead-letter queue's bindings are removed after the failures, so the target drops its rejections.
    is_dlq_unbound: bool = False

    @property
    def exchange(self) -> str:
        return "" if self.exchange_type == "default" else "orders"

    @property
    def total(self) -> int:
        """The failed messages have the first numbers, and the backlog has the others."""
        return self.count + self.target.backlog

    def get_key(self, number: int) -> str:
        if self.exchange_type == "default":
            return WORK
        return "order.paid" if number % 3 == 0 else "order.created"

    @property
    def retries_replace_key(self) -> bool:
        return self.consumer.ladder in {"expiring", "ring"}


def generate_scenario(seed: int) -> Scenario:
    chance = random.Random(f"default replay {seed}")
    count = chance.choice((3, 8, 14, 24))
    exchange_type = chance.choice(_EXCHANGES)
    retry = chance.choice(("none", "none", "reject", "received", "received", "ladder", "ladder"))
    ladder = chance.choice(("exchanges", "expiring", "ring")) if retry == "ladder" else ""
    failure_route = _choose_failure_route(chance, retry, ladder)
    state = chance.choice(("running", "running", "slow", "stopped"))
    if state == "running" and not ladder and seed % 8 == 7:
        count = _MORE_THAN_THE_BACKLOG_LIMIT
    failing_share = 0 if retry == "none" else chance.choice((0.1, 0.4, 1))
    consumer = Consumer(
        state=state,
        retry=retry,
        ladder=ladder,
        write=_choose_write_permission(chance, exchange_type, failure_route, retry, ladder),
        prefetch=chance.choice((1, 1, 5, 50)),
        auto_ack=retry == "none" and chance.random() < 0.25,
        failing=frozenset(number for number in range(count) if chance.random() < failing_share),
    )
    return Scenario(
        seed=seed,
        count=count,
        exchange_type=exchange_type,
        subscribers=() if exchange_type == "default" else chance.choice(_SUBSCRIBERS),
        is_scheduled=chance.random() < 0.2,
        failure_route=failure_route,
        dlq_type=chance.choice(_QUEUE_TYPES),
        target=_generate_target(chance, state),
        consumer=consumer,
        is_administrator=chance.random() < 0.65,
        from_archive=chance.random() < 0.3,
        is_dlq_unbound=state == "stopped" and failure_route in {"fanout", "topic"} and chance.random() < 0.4,
    )


def _choose_failure_route(chance: random.Random, retry: str, ladder: str) -> str:
    if ladder == "ring":
        return "parked"
    if retry != "reject" and chance.random() < 0.3:
        return "republished"
    return chance.choice(("default", "fanout", "topic"))


def _choose_write_permission(
    chance: random.Random, exchange_type: str, failure_route: str, retry: str, ladder: str
) -> str:
    """Return a pattern that allows at least what the application does without Warren."""
    origin = r"amq\.default" if exchange_type == "default" else "orders"
    patterns = [chance.choice(_ORIGIN_PATTERNS).format(origin)]
    if retry != "received" and chance.random() < 0.3:
        patterns = ["^$"]
    if failure_route in {"republished", "parked"}:
        patterns.append("^errors$")
    if ladder in _LADDER_PATTERNS:
        patterns.append(_LADDER_PATTERNS[ladder])
    return "|".join(patterns)


def _generate_target(chance: random.Random, consumer_state: str) -> Target:
    ttl_ms = chance.choice((None, None, None, None, 4000, 6000))
    expires_ms = 900_000 if chance.random() < 0.15 else None
    max_length = chance.choice((None, None, None, None, 4, 10, 100))
    keeps_backlog = consumer_state == "stopped" and not ttl_ms and not expires_ms
    return Target(
        queue_type=chance.choice(_QUEUE_TYPES),
        ttl_ms=ttl_ms,
        expires_ms=expires_ms,
        max_length=max_length,
        overflow=chance.choice(_OVERFLOW_MODES) if max_length else None,
        uses_policy=chance.random() < 0.3,
        backlog=chance.choice((0, 3)) if keeps_backlog else 0,
    )
