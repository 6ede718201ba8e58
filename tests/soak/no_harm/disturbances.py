"""Generates what an operator does while Warren works: policy changes and rebinds, each followed at once by traffic.

No limit ever cuts a queue, so only Warren can make a message's fate differ, whenever the change happens.
"""

import random
from collections.abc import Callable

from tests.soak.no_harm.application import FAILURES, Application
from tests.soak.no_harm.policy_keys import DAY_MS, Definition
from tests.soak.no_harm.seeds import SERVICES

# One of the application's methods, and its arguments.
Step = tuple[Callable[..., None], *tuple[object, ...]]
_PATTERNS = (".*", r"\.dlq$", r"\.dlq$")
# The highest outrank all of Warren's policies.
_PRIORITIES = (1, 15, 50, 95, 97, 2_000_000_000)


class Operator:
    """Owns two policies with length limits, of which one applies, and adds and removes others."""

    def __init__(self, seed: int, samples: list[Definition]) -> None:
        self._chance = random.Random(f"disturbances {seed}")
        self._samples = samples
        self._priorities = {"first": 20, "second": 10}
        self._limits: dict[str, Definition] = {}
        self._others: set[str] = set()

    def plan_start(self, depth: int) -> list[Step]:
        """Replace the scenario's policies. `depth` is that of the longest dead-letter queue."""
        removals = [(Application.change_policy, (name, None)) for name in ("extra", "limits")]
        return [*(self._set_limit(name, depth + FAILURES) for name in self._priorities), *removals]

    def plan_disturbance(self, depth: int) -> tuple[str, list[Step]]:
        """Return a kind of change and its steps."""
        kind = self._chance.choice(("rebind", "priority swap", "new limit", "other policy", "other policy"))
        if kind == "rebind":
            return kind, [(Application.rebind, self._chance.choice(SERVICES))]
        needed = depth + FAILURES
        # The traffic exceeds a limit that was raised just before.
        steps = [self._set_limit(name, needed) for name, one in self._limits.items() if one["max-length"] < needed]
        if kind == "priority swap":
            self._priorities = dict(zip(self._priorities, reversed(self._priorities.values()), strict=True))
            steps += [self._put_limit(name) for name in self._limits]
        elif kind == "new limit":
            steps.append(self._set_limit(max(self._priorities, key=self._priorities.get), needed))
        else:
            steps.append(self._toggle_other_policy())
        return kind, [*steps, (Application.fail,)]

    def _set_limit(self, name: str, needed: int) -> Step:
        ttl = self._chance.choice(({}, {"message-ttl": DAY_MS}, {"message-ttl": 14 * DAY_MS}))
        self._limits[name] = {"max-length": needed + self._chance.choice((1, 1, 1000)), **ttl}
        return self._put_limit(name)

    def _put_limit(self, name: str) -> Step:
        return _put_policy(name, r"\.dlq$", self._priorities[name], self._limits[name])

    def _toggle_other_policy(self) -> Step:
        # Policies with the same priority would apply in an undefined order.
        priority = self._chance.choice(_PRIORITIES)
        name = f"other-{priority}"
        self._others ^= {name}
        if name not in self._others:
            return Application.change_policy, (name, None)
        definition = self._chance.choice(self._chance.choice((self._samples, [{"delivery-limit": 1}])))
        pattern = self._chance.choice(_PATTERNS) if priority < 98 else r"\.dlq$"
        return _put_policy(name, pattern, priority, definition)


def _put_policy(name: str, pattern: str, priority: int, definition: Definition) -> Step:
    body = {"pattern": pattern, "apply-to": "all", "priority": priority, "definition": definition}
    return Application.change_policy, (name, body)
