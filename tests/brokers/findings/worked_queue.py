"""Simulates a work queue message by message, and reports it with RabbitMQ's out-of-phase statistics."""

import random
from collections import Counter, deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field

import numpy as np

from brokers.metrics.exits.readings import COUNTERS
from brokers.registry.details import QueueDetail

FAULT_S = 200


@dataclass
class Message:
    """`luck` is a random number that a handler can use to fail on the same messages every time."""

    entered_s: int
    luck: float
    attempts: int = 0
    redelivered: bool = False
    # The first message after FAULT_S.
    is_poison: bool = False


@dataclass
class Workload:
    """`handle` returns ack, reject, requeue, crash, move or hold. It applies from FAULT_S until `fixed_s`."""

    handle: Callable[[Message], str] = lambda _: "ack"
    rate: float = 2
    burst_every_s: int = 1
    speed: int = 50
    prefetch: int = 10
    restart_s: int = 5
    restarts_at: tuple[int, ...] = ()
    purges_at: tuple[int, ...] = ()
    backlog: int = 0
    auto_ack: bool = False
    ack_batch: int = 1
    ttl_s: int = 0
    # "parked", "work.retry", or empty for no dead-letter exchange.
    target: str = "parked"
    error_queue: str = "work_error"
    fixed_s: int = 10**6
    # What the handler really did, with the second.
    log: list[tuple[int, str]] = field(default_factory=list)

    def define_queues(self) -> dict[str, QueueDetail]:
        routed = {"x-dead-letter-exchange": "dlx"}
        arguments = (routed if self.target else {}) | ({"x-message-ttl": self.ttl_s * 1000} if self.ttl_s else {})
        back = ("work",) if self.target == "work.retry" else ()
        return {
            "work": QueueDetail("classic", arguments=arguments, dead_letters_to=(self.target,) if self.target else ()),
            "bystander": QueueDetail("classic", arguments=routed, dead_letters_to=("parked",)),
            "parked": QueueDetail("classic", dead_letters_of=("bystander", "work"), dead_letter_sources=2),
            "work.retry": QueueDetail(
                "classic", arguments=routed | {"x-message-ttl": 10_000}, waits=True, dead_letters_to=back
            ),
            self.error_queue: QueueDetail("classic", named_like_dlq=True),
        }


class _Simulation:
    def __init__(self, load: Workload, seed: int) -> None:
        self.load, self.chance, self.now_s, self.away_until_s = load, np.random.default_rng(seed), 0, 0
        self.ready = deque(Message(0, self.chance.random()) for _ in range(load.backlog))
        self.unacked: deque[Message] = deque()
        self.retrying: deque[Message] = deque()
        self.counts: Counter[str] = Counter()

    def run_second(self) -> None:
        load = self.load
        self.now_s += 1
        count = 0 if self.now_s % load.burst_every_s else self.chance.poisson(load.rate * load.burst_every_s)
        new = [Message(self.now_s, self.chance.random()) for _ in range(count)]
        new += [Message(self.now_s, 1, is_poison=True)] if self.now_s == FAULT_S else []
        self.ready += new
        self.counts["published"] += len(new)
        while self.retrying and self.retrying[0].entered_s <= self.now_s - 10:
            self.ready.append(self.retrying.popleft())
        while load.ttl_s and self.ready and self.ready[0].entered_s <= self.now_s - load.ttl_s:
            self._dead_letter(self.ready.popleft())
        if self.now_s in load.purges_at:
            self.ready.clear()
        if self.now_s in load.restarts_at:
            self._disconnect()
        for _ in range(load.speed):
            if self.now_s < self.away_until_s or not self._deliver() or not self._handle():
                break

    def _deliver(self) -> bool:
        while self.ready and len(self.unacked) < self.load.prefetch:
            message = self.ready.popleft()
            self.counts.update(delivered=1, redelivered=message.redelivered, auto_acked=self.load.auto_ack)
            if not self.load.auto_ack:
                self.unacked.append(message)
        return bool(self.unacked)

    def _handle(self) -> bool:
        message = self.unacked[0]
        outcome = self.load.handle(message) if FAULT_S <= self.now_s < self.load.fixed_s else "ack"
        message.attempts += 1
        self.load.log.append((self.now_s, outcome))
        if outcome == "crash":
            self._disconnect()
        if outcome in {"crash", "hold"}:
            return False
        self.unacked.popleft()
        self.counts[outcome] += 1
        if outcome == "reject":
            self._dead_letter(message)
        elif outcome == "requeue":
            message.redelivered = True
            self.ready.appendleft(message)
        return True

    def _disconnect(self) -> None:
        self.away_until_s = self.now_s + self.load.restart_s
        while self.unacked:
            self.unacked[-1].redelivered = True
            self.ready.appendleft(self.unacked.pop())

    def _dead_letter(self, message: Message) -> None:
        self.counts[self.load.target] += 1
        if self.load.target == "work.retry":
            message.entered_s = self.now_s
            self.retrying.append(message)

    def read_metrics(self) -> dict[str, dict[str, float]]:
        counts, zero = self.counts, dict.fromkeys((*COUNTERS, "ready", "unacked", "consumers"), 0)
        pending = counts["ack"] % self.load.ack_batch
        work = {name: counts[name] for name in COUNTERS} | {
            "acknowledged": counts["ack"] + counts["move"] - pending,
            "ready": len(self.ready),
            "unacked": len(self.unacked) + pending,
            "consumers": self.now_s >= self.away_until_s,
        }
        steady = dict.fromkeys(("published", "delivered", "acknowledged"), 20 * self.now_s)
        return {
            "work": work,
            "bystander": zero | steady | {"consumers": 1},
            "parked": zero | {"ready": counts["parked"]},
            "work.retry": zero | {"ready": len(self.retrying)},
            self.load.error_queue: zero | {"ready": counts["move"], "published": counts["move"]},
        }


def iter_polls(
    load: Workload, seconds: int, seed: int = 0, every_s: int = 10
) -> Iterator[tuple[int, dict[str, np.ndarray]]]:
    """Yield each poll's second and columns. Counters are live for even seeds, and up to 5 s old for odd ones."""
    simulation, chance = _Simulation(load, seed), random.Random(seed)
    past = deque([simulation.read_metrics()] * 5, maxlen=5)
    for second in range(1, seconds + 1):
        simulation.run_second()
        past.appendleft(simulation.read_metrics())
        if second % every_s == 0:
            depth, publisher, consumer = chance.randrange(5), *(chance.randrange(5) * (seed % 2) for _ in range(2))
            ages = dict.fromkeys(past[0]["work"], depth) | dict.fromkeys(COUNTERS, consumer) | {"published": publisher}
            yield second, {name: np.array([float(q[name]) for q in past[age].values()]) for name, age in ages.items()}
