"""Generates a seed's queues and policies."""

import random
from dataclasses import dataclass

from tests.soak.no_harm.policy_keys import DAY_MS, Definition

# Each service has a work queue and a dead-letter queue, and is named for how Warren reads the latter.
SERVICES = ("peek", "scan", "collect")
DLQS = tuple(f"{service}.dlq" for service in SERVICES)
# A TTL ends either before the next step or after the test, so that the machine's speed decides nothing.
SHORT_TTL_MS = 1
LONG_TTL_MS = 3_600_000
_LENGTH_LIMITS = ({"max-length": 3}, {"max-length-bytes": 1500}, {"max-length": 3, "overflow": "reject-publish"})
_LIMITS = ({"message-ttl": SHORT_TTL_MS}, {"message-ttl": LONG_TTL_MS}, *_LENGTH_LIMITS)
_RAISED = {"message-ttl": 14 * DAY_MS, "max-length": 1000, "max-length-bytes": 1_000_000}
_QUORUM = {"x-queue-type": "quorum"}
_ARGUMENTS = (*[_QUORUM] * 6, _QUORUM | {"x-delivery-limit": 2}, {"x-queue-type": "classic"})
# A policy's name and body. None deletes the policy.
PolicyChange = tuple[str, dict[str, object] | None]


@dataclass(frozen=True)
class Scenario:
    seed: int
    # Default quorum queues, at most with a TTL or length limit. Warren must read these.
    is_default: bool
    arguments: dict[str, Definition]
    policies: list[PolicyChange]
    changes: list[PolicyChange]

    @property
    def starts_with_ttl(self) -> bool:
        return any(body and "message-ttl" in body["definition"] for _, body in self.policies)


def generate_scenario(seed: int, samples: list[Definition]) -> Scenario:
    """Every fourth seed has a default setup. The others go through all policy keys within 20 seeds."""
    chance = random.Random(seed)
    is_default = seed % 4 == 0
    arguments = {queue: _QUORUM if is_default else chance.choice(_ARGUMENTS) for queue in (*SERVICES, *DLQS)}

    def build_policy(priority: int, definition: Definition) -> dict[str, object]:
        pattern = chance.choice((".*", r"\.dlq$"))
        return {"pattern": pattern, "apply-to": "all", "priority": priority, "definition": definition}

    limits = _LIMITS[seed % len(_LIMITS)]
    turn = seed - seed // 4
    first = samples[turn % len(samples)]
    extra = build_policy(7, first)
    if not is_default and chance.random() < 0.65:
        limits = first | limits
        extra = build_policy(3, chance.choice(samples))
    limited = build_policy(5, limits)
    raised = limited | {"definition": {key: _RAISED.get(key, value) for key, value in limits.items()}}
    removed = limited | {"definition": {"queue-leader-locator": "balanced"}}
    policies = [("limits", limited)]
    changes = [("limits", chance.choice((raised, raised, removed, None)))]
    if is_default and limits.get("message-ttl") == SHORT_TTL_MS:
        # Such a queue would have nothing to read.
        policies = []
    if not is_default:
        second = samples[(turn + len(samples) // 2) % len(samples)]
        policies.append(("extra", extra))
        if chance.random() < 0.4:
            second = chance.choice(_LENGTH_LIMITS) | second
        # 95 outranks Warren's permanent policy.
        changes.append(("extra", build_policy(chance.choice((7, 7, 95)), second)))
    return Scenario(seed, is_default, arguments, policies, changes)
