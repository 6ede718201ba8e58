"""Follows a vhost's bindings and alternate exchanges, in either direction."""

from collections import defaultdict
from collections.abc import Mapping

import msgspec

from brokers.rabbitmq.management.structs import Policy
from brokers.rabbitmq.policies.policy import find_matching_policy
from brokers.timeline.state import Settings, VhostState

# "queue" or "exchange", and the name.
Place = tuple[str, str]
ALTERNATE = "alternate-exchange"


class Routes:
    """The routes as of the last definitions refresh. Routing keys are ignored."""

    def __init__(self, state: VhostState | None) -> None:
        self.state = state or VhostState()
        self.exchanges = self.state.objects.get("exchange", {})
        self.policies = self.state.objects.get("policy", {})
        self.alternates: set[str] = set()
        self._sources: dict[Place, set[Place]] = defaultdict(set)
        self._targets: dict[Place, set[Place]] = defaultdict(set)
        for source, kind, name, *_ in self.state.bindings or ():
            self._connect(source, (kind, name))
        has_policy = any(ALTERNATE in policy["definition"] for policy in self.policies.values())
        for name, settings in self.exchanges.items():
            policy = self.get_policy_keys(("exchange", name), self.policies) if has_policy else {}
            if alternate := settings.get(ALTERNATE) or policy.get(ALTERNATE):
                self.alternates.add(str(alternate))
                self._connect(name, ("exchange", str(alternate)))

    def find_upstream_exchanges(self, place: Place) -> set[str]:
        """Return the exchanges whose messages can reach `place`. An exchange includes itself."""
        return {name for kind, name in _walk(place, self._sources) if kind == "exchange"}

    def find_downstream_queues(self, place: Place) -> set[str]:
        return {name for kind, name in _walk(place, self._targets) if kind == "queue"}

    def get_policy_keys(self, place: Place, policies: Mapping[str, Settings]) -> Settings:
        """Return the definition of the one of `policies` that applies to `place`."""
        kind, name = place
        candidates = [msgspec.convert(settings | {"name": key}, Policy) for key, settings in policies.items()]
        queue_type = self.state.objects.get(kind, {}).get(name, {}).get("type") if kind == "queue" else None
        policy = find_matching_policy(candidates, "", name, queue_type, kind=kind)
        return policy.keys if policy else {}

    def _connect(self, exchange: str, target: Place) -> None:
        self._sources[target].add(("exchange", exchange))
        self._targets["exchange", exchange].add(target)


def _walk(start: Place, edges: Mapping[Place, set[Place]]) -> set[Place]:
    found = {start}
    pending = [start]
    while pending:
        new = edges.get(pending.pop(), set()) - found
        found |= new
        pending += new
    return found
