"""Generates a scenario from a seed."""

from dataclasses import replace
from random import Random

from tests.soak.conservation.scenario import SPARE, Kill, Message, Scenario, Service, Step, Victim

FIRST_KILL_SEED = 1000
# Five seeds share a kill. Four fill the worker's job slots, and the fifth replay ends just before the kill.
SEEDS_PER_KILL = 5
_VICTIMS: tuple[Victim, ...] = ("broker", "worker", "broker")
_QUEUE_TYPES = ("classic", "quorum")


def generate_scenario(seed: int) -> Scenario:
    chance = Random(seed)
    services = _generate_services(chance)
    keys = [key for service in services for key in service.keys]
    keys += chance.choices(keys, k=chance.randint(2, 6))
    scenario = Scenario(
        name=f"seed{seed}",
        services=services,
        dlqs={service.dlq: chance.choice(_QUEUE_TYPES) for service in services},
        messages=_generate_messages(chance, keys, may_inherit=chance.random() < 0.4),
        steps=(),
        has_dead_letter_key=chance.random() < 0.5,
    )
    if seed >= FIRST_KILL_SEED:
        return _add_kill(chance, scenario, seed)
    dlqs = [chance.choice(services).dlq for _ in range(chance.randint(2, 4))]
    return replace(scenario, steps=tuple(_generate_step(chance, scenario, dlq) for dlq in dlqs))


def _generate_services(chance: Random) -> tuple[Service, ...]:
    services = []
    for queue in ("billing", "mail", "stock")[: chance.choice((1, 2, 2, 3))]:
        handler = chance.choice(("reject", "reject", "dispatch", "echo", "ladder", "republish"))
        dlq = chance.choice(("shared.dlq", "shared.dlq", f"{queue}.dlq"))
        # An echo of the shared key would reach the other subscribers.
        subscribes = handler != "echo" and chance.random() < 0.8
        services.append(Service(queue, dlq, handler, chance.choice(_QUEUE_TYPES), subscribes))
    return tuple(services)


def _generate_messages(chance: Random, keys: list[str], *, may_inherit: bool) -> tuple[Message, ...]:
    messages = []
    for key in keys:
        unique = f"id-{chance.getrandbits(32)}"
        message = Message(key, chance.choice((unique, unique, "equal", None)), chance.choice((1, 1, 1, 2)))
        if may_inherit:
            message = replace(message, inherits=chance.choice(("", "death", "replay")))
        messages.append(message)
    return tuple(messages)


def _generate_step(chance: Random, scenario: Scenario, dlq: str) -> Step:
    sources = [service.queue for service in scenario.services if service.dlq == dlq]
    target = chance.choices(("origin", "own_queue", "queue", "exchange"), (6, 10, 2, 1))[0]
    step = Step(dlq, target, failure_percent=chance.choice((30, 60, 100, 100)), from_archive=chance.random() < 0.15)
    if target in {"own_queue", "queue"}:
        # The API replaces the key by default, so the owner of a dispatching consumer has to opt in.
        needs_key = any(scenario.get_service(queue).handler == "dispatch" for queue in sources)
        step = replace(step, keep_routing_key=needs_key or chance.random() < 0.5)
    if target == "queue" and len(sources) == 1:
        return replace(step, named_queue=sources[0], full=chance.choice(("", "", sources[0])))
    if target in {"queue", "exchange"}:
        return replace(step, named_queue=SPARE)
    queue = chance.choice(scenario.services).queue
    return chance.choice((step, step, replace(step, deleted=queue), replace(step, full=queue)))


def _add_kill(chance: Random, scenario: Scenario, seed: int) -> Scenario:
    """Add a kill, and make sure that the first service has enough deliverable messages for it to interrupt."""
    first = scenario.services[0]
    more = _generate_messages(chance, first.keys[:1] * 16, may_inherit=False)
    earlier = Step(first.dlq, chance.choice(("origin", "own_queue")), failure_percent=100)
    earlier = replace(earlier, keep_routing_key=earlier.target == "own_queue")
    step = _generate_step(chance, scenario, first.dlq)
    step = replace(step, failure_percent=chance.choice((10, 30, 60)))
    if first.queue in {step.deleted, step.full}:
        step = replace(step, deleted="", full="")
    group, position = divmod(seed - FIRST_KILL_SEED, SEEDS_PER_KILL)
    kill = Kill(_VICTIMS[group % len(_VICTIMS)], step, chance.randint(10, 50), chance.random() < 0.3)
    if position == SEEDS_PER_KILL - 1:
        kill = replace(kill, percent=100)
    return replace(scenario, messages=scenario.messages + more, steps=chance.choice(((), (earlier,))), kill=kill)
