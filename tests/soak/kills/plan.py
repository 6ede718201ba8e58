"""Generates a round's plan deterministically from its seed."""

import random
from dataclasses import dataclass, replace


@dataclass(frozen=True)
class Replay:
    """The messages in one dead-letter queue, and the options for replaying them."""

    messages: int
    queue_type: str
    target_type: str
    # rejected, expired or delivery_limit
    death: str
    # Fields of `POST /replays` other than the source queue.
    options: dict[str, int]
    # Replay to the queue by name. Otherwise each message goes to its original exchange, which routes to the same queue.
    to_queue: bool
    # Messages expire from the dead-letter queue after this time, into a separate queue.
    ttl_s: int | None
    # Warren can't search a target that has a consumer.
    has_consumer: bool = False

    @property
    def expected(self) -> int:
        """The number of messages that the replay should send."""
        return min(self.messages, self.options.get("first", self.messages))

    def __str__(self) -> str:
        shape = [f"{name} {value}" for name, value in self.options.items()] or ["all"]
        way = " to a queue" if self.to_queue else ""
        way += " with a consumer" if self.has_consumer else ""
        ttl = f", expire in {self.ttl_s} s" if self.ttl_s else ""
        return f"{self.messages} {self.death} {self.queue_type}→{self.target_type}, {' '.join(shape)}{way}{ttl}"


@dataclass(frozen=True)
class Kill:
    """A SIGKILL of `what`, which is broker, jobs, worker, web or warren (all of its processes)."""

    what: str
    # Kill when this fraction of the messages has arrived. If None, kill `delay_s` after the start or the last kill.
    progress: float | None
    delay_s: float
    # Delay before restarting a process that doesn't restart by itself.
    down_s: float


@dataclass(frozen=True)
class Plan:
    """The replays, kills and concurrent user actions of one round."""

    seed: int
    replays: tuple[Replay, ...]
    # How long the messages wait in the dead-letter queue before the replay starts.
    waited_s: float
    kills: tuple[Kill, ...]
    peeks: bool
    archives: bool
    # Replay the remaining messages at the end, even if nothing failed.
    again: bool

    def __str__(self) -> str:
        age = "old" if self.waited_s else "fresh"
        people = [
            name for name, there in (("peeks", self.peeks), ("archives", self.archives), ("again", self.again)) if there
        ]
        return "; ".join([age, *map(str, self.replays), *people])


def make_plan(seed: int) -> Plan:
    chance = random.Random(seed)
    replays = tuple(_generate_replay(chance) for _ in range(2 if chance.random() < 0.25 else 1))
    kills = tuple(_generate_kill(chance) for _ in range(2 if chance.random() < 0.3 else 1))
    peeks = chance.random() < 0.5
    return Plan(
        seed=seed,
        replays=tuple(replace(replay, has_consumer=seed % 2 == 1) for replay in replays),
        waited_s=chance.choice([0.0, round(chance.uniform(2.5, 5), 1)]),
        kills=kills,
        peeks=peeks,
        archives=peeks and chance.random() < 0.5,
        again=chance.random() < 0.3,
    )


def _generate_replay(chance: random.Random) -> Replay:
    death = chance.choice(["rejected"] * 4 + ["expired"] * 4 + ["delivery_limit"])
    # Each of these messages is delivered 21 times before it is dead-lettered.
    messages = 500 if death == "delivery_limit" else min(5000, int(500 * 20 ** chance.random()))
    options: dict[str, int] = {}
    match chance.choice(["all", "all", "rate", "rate", "first", "canary"]):
        case "rate":
            messages = min(messages, 2000)
            options["rate"] = max(100, messages // chance.randint(1, 9))
        case "first":
            options["first"] = messages // 2
        case "canary":
            options["canary"] = chance.randint(1, 500)
    return Replay(
        messages=messages,
        queue_type=chance.choice(["classic", "quorum"]),
        target_type=chance.choice(["classic", "quorum"]),
        death=death,
        options=options,
        to_queue=chance.random() < 0.25,
        ttl_s=chance.randint(10, 30) if chance.random() < 0.12 else None,
    )


def _generate_kill(chance: random.Random) -> Kill:
    what = chance.choices(["broker", "jobs", "warren", "worker", "web"], [45, 33, 10, 6, 6])[0]
    progress = round(chance.random(), 3) if chance.random() < 0.8 else None
    return Kill(what, progress, delay_s=round(chance.uniform(0, 6), 2), down_s=round(chance.uniform(0, 2), 2))
