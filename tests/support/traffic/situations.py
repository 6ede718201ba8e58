"""Runs scripted consumer scenarios on a real broker, for many queues at once.

Each phase of a script sets the publish rate, the consumers and the expected state. One thread and one connection per
broker run all scripts, so that two cores can handle a hundred queues.
"""

import threading
import time
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any

from tests.support.rabbitmq.brokers import TestBroker

# The most messages to publish at once after a delay. The rest are skipped, as a blocked publisher would skip them.
_AT_ONCE = 100
QUEUE_TYPES = ("classic", "quorum")


@dataclass(frozen=True)
class ConsumerBehavior:
    """How a simulated consumer handles messages.

    It either processes them sequentially in `work_s` each, or settles each one `latency_s` after delivery. `answer` is
    ack, nack, never or auto. A `prefetch` of 0 is unlimited.
    """

    prefetch: int = 50
    work_s: float = 0.002
    latency_s: float = 0.0
    answer: str = "ack"


@dataclass(frozen=True)
class Phase:
    """One period of a scenario.

    `rate` is in messages per second, or a function of the elapsed seconds. `gets` is basic.get calls per second.
    `state` lists the acceptable state codes, with the expected one first.
    """

    seconds: float
    state: tuple[int, ...]
    rate: float | Callable[[float], float] = 0.0
    consumers: tuple[ConsumerBehavior, ...] = ()
    gets: float = 0.0
    prefill: int = 0


@dataclass(frozen=True)
class Script:
    """One queue's sequence of phases."""

    name: str
    phases: tuple[Phase, ...]


@dataclass(frozen=True)
class CompletedPhase:
    """A phase that has run, with its start and end in Unix milliseconds."""

    script: str
    queue: str
    number: int
    phase: Phase
    began_ms: int
    ended_ms: int


class _Consumer:
    def __init__(self, connection: Any, queue: str, how: ConsumerBehavior) -> None:
        self.how = how
        self.channel = connection.channel()
        if how.prefetch:
            self.channel.basic_qos(prefetch_count=how.prefetch)
        self.held: deque[tuple[int, float]] = deque()
        self.free_at = 0.0
        self.channel.basic_consume(queue, self._handle_delivery, auto_ack=how.answer == "auto")

    def _handle_delivery(self, _channel: object, method: Any, *_rest: object) -> None:
        if self.how.answer in {"ack", "nack"}:
            self.held.append((method.delivery_tag, time.monotonic()))

    def act(self, now: float) -> None:
        while self.held:
            tag, came = self.held[0]
            done = came + self.how.latency_s if self.how.latency_s else max(self.free_at, came) + self.how.work_s
            if done > now:
                return
            self.free_at = done
            self.held.popleft()
            if self.how.answer == "ack":
                self.channel.basic_ack(tag)
            else:
                self.channel.basic_nack(tag, requeue=True)

    def end(self) -> None:
        if self.channel.is_open:
            self.channel.close()


class _ScriptRunner:
    """Runs one queue's script."""

    def __init__(self, connection: Any, queue: str, script: Script) -> None:
        self.connection, self.queue, self.script = connection, queue, script
        self.channel = connection.channel()
        self.passed: list[CompletedPhase] = []
        self.number = -1
        self.consumers: list[_Consumer] = []
        self.began = self.began_ms = 0.0
        self.owed = self.gets_owed = 0.0
        self.last = 0.0

    def act(self, now: float) -> bool:
        """Do any due work, and return False once the script has ended."""
        over = self.number < 0 or now - self.began >= self._phase.seconds
        if over and not self._start_next_phase(now):
            return False
        phase = self._phase
        span = now - self.last
        self.last = now
        self.owed = min(self.owed + _integrate_rate(phase.rate, now - self.began - span, span), _AT_ONCE)
        while self.owed >= 1:
            self.channel.basic_publish("", self.queue, b"x")
            self.owed -= 1
        self.gets_owed = min(self.gets_owed + phase.gets * span, phase.gets)
        while self.gets_owed >= 1:
            method, _, _ = self.channel.basic_get(self.queue)
            if method is not None:
                self.channel.basic_ack(method.delivery_tag)
            self.gets_owed -= 1
        for one in self.consumers:
            one.act(time.monotonic())
        return True

    @property
    def _phase(self) -> Phase:
        return self.script.phases[self.number]

    def _start_next_phase(self, now: float) -> bool:
        at_ms = int(time.time() * 1000)
        if self.number >= 0:
            before = self._phase
            self.passed.append(
                CompletedPhase(self.script.name, self.queue, self.number, before, int(self.began_ms), at_ms)
            )
        if self.number + 1 == len(self.script.phases):
            self._replace_consumers(())
            return False
        self.number += 1
        self.began, self.began_ms, self.last = now, at_ms, now
        self.owed = self.gets_owed = 0.0
        for _ in range(self._phase.prefill):
            self.channel.basic_publish("", self.queue, b"x")
        if self.number == 0 or self._phase.consumers != self.script.phases[self.number - 1].consumers:
            self._replace_consumers(self._phase.consumers)
        return True

    def _replace_consumers(self, wanted: Sequence[ConsumerBehavior]) -> None:
        for one in self.consumers:
            one.end()
        self.consumers = [_Consumer(self.connection, self.queue, how) for how in wanted]


def _integrate_rate(rate: float | Callable[[float], float], since_s: float, span_s: float) -> float:
    """Return the number of messages due in a time span, including bursts missed on a busy machine."""
    if not callable(rate):
        return rate * span_s
    parts = max(1, round(span_s / 0.01))
    return sum(rate(since_s + (part + 0.5) * span_s / parts) for part in range(parts)) * span_s / parts


@dataclass
class ScenarioRunner:
    """Runs scripts on one broker in a background thread. `passed` is set once `join` returns."""

    broker: TestBroker
    vhost: str
    scripts: Sequence[Script]
    types: Sequence[str] = QUEUE_TYPES
    passed: list[CompletedPhase] = field(default_factory=list)
    problem: Exception | None = None

    def start(self) -> None:
        self._thread = threading.Thread(target=self._run, daemon=True, name=f"stage {self.broker.version}")
        self._thread.start()

    def join(self, seconds: float) -> None:
        """Wait for all scripts. Re-raises the thread's exception, or raises AssertionError on timeout."""
        self._thread.join(seconds)
        if self.problem is not None:
            raise self.problem
        assert not self._thread.is_alive(), f"The scripts on {self.broker.version} did not end within {seconds:g} s"

    def _run(self) -> None:
        try:
            connection = self.broker.connect(self.vhost)
            acted = []
            for kind in self.types:
                for script in self.scripts:
                    queue = f"{kind}.{script.name}"
                    setup = connection.channel()
                    setup.queue_declare(queue, durable=True, arguments={"x-queue-type": kind})
                    setup.close()
                    acted.append(_ScriptRunner(connection, queue, script))
            going = list(acted)
            while going:
                connection.process_data_events(time_limit=0.01)
                now = time.monotonic()
                going = [one for one in going if one.act(now)]
            connection.close()
            self.passed = [passed for one in acted for passed in one.passed]
        except Exception as error:  # noqa: BLE001  # whatever it is, `join` raises it
            self.problem = error


IDLE, OK, BEHIND, STARVED, STALLED, STOPPED = range(6)
_GOOD = ConsumerBehavior()
_OK = Phase(40, (OK,), rate=10, consumers=(_GOOD,))


def _build_recovery_script(name: str, *trouble: Phase) -> Script:
    return Script(name, (_OK, *trouble, Phase(50, (OK,), rate=10, consumers=(ConsumerBehavior(prefetch=100),))))


def _sawtooth_rate(seconds: float) -> float:
    return 30.0 if seconds % 12 < 4 else 0.0


def _burst_rate(seconds: float) -> float:
    return 240.0 if seconds % 7 < 0.25 else 0.0


def build_scripts(trouble_s: float = 50) -> tuple[Script, ...]:
    """Return a script for each scenario. Each takes about two minutes."""
    whole = 90 + trouble_s
    return (
        Script("idle", (Phase(whole, (IDLE,)),)),
        Script("idle-consumer", (Phase(whole, (IDLE,), consumers=(_GOOD,)),)),
        Script("steady", (Phase(whole, (OK,), rate=10, consumers=(_GOOD,)),)),
        Script("bursts", (Phase(whole, (OK,), rate=_burst_rate, consumers=(ConsumerBehavior(work_s=0.03),)),)),
        Script("sawtooth", (Phase(whole, (OK,), rate=_sawtooth_rate, consumers=(ConsumerBehavior(work_s=0.07),)),)),
        Script("auto-ack", (Phase(whole, (OK,), rate=10, consumers=(ConsumerBehavior(answer="auto"),)),)),
        Script("gets", (Phase(whole, (OK,), rate=8, gets=12, prefill=20),)),
        _build_recovery_script(
            "behind", Phase(trouble_s, (BEHIND,), rate=20, consumers=(ConsumerBehavior(prefetch=20, work_s=0.1),))
        ),
        _build_recovery_script(
            "holds", Phase(trouble_s, (STALLED,), rate=10, consumers=(ConsumerBehavior(0, answer="never"),))
        ),
        _build_recovery_script(
            "full", Phase(trouble_s, (STALLED,), rate=10, consumers=(ConsumerBehavior(10, answer="never"),))
        ),
        _build_recovery_script("stopped", Phase(trouble_s, (STOPPED,), rate=10)),
        _build_recovery_script(
            "starved", Phase(trouble_s, (STARVED,), rate=40, consumers=(ConsumerBehavior(prefetch=1, latency_s=0.04),))
        ),
        _build_recovery_script(
            "loop",
            Phase(
                trouble_s,
                (STALLED,),
                rate=2,
                consumers=(ConsumerBehavior(5, latency_s=0.2, answer="nack"),),
                prefill=10,
            ),
        ),
    )
