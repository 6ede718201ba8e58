"""A policy with the queues and exchanges that it applies to, for the list and for its own page."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from brokers.rabbitmq.operations.table import OPERATIONS
from brokers.rabbitmq.policy_change import PolicyCoverage, PolicyTarget, in_force
from dashboard import formats
from dashboard.accounts.operation_rights import may
from dashboard.accounts.rights import Rights
from dashboard.queries.policies.reading import Policies
from dashboard.queries.queue_page.definition import arguments_text
from dashboard.queries.tiles import Tile

APPLIES_TO = {
    "queues": "Queues",
    "classic_queues": "Classic queues",
    "quorum_queues": "Quorum queues",
    "streams": "Streams",
    "exchanges": "Exchanges",
    "all": "Queues and exchanges",
}


@dataclass(frozen=True, slots=True)
class PolicyRow:
    """A policy and its coverage. `can_edit` also covers deleting it."""

    coverage: PolicyCoverage
    can_edit: bool

    @property
    def applies_to(self) -> str:
        """The kinds of objects that the policy can match."""
        return APPLIES_TO.get(self.coverage.policy.apply_to, self.coverage.policy.apply_to)

    @property
    def definition(self) -> tuple[tuple[str, str], ...]:
        """The keys and their values as text."""
        return arguments_text(self.coverage.policy.keys)

    @property
    def overridden(self) -> list[PolicyTarget]:
        """The objects that match, but have a policy with a higher priority."""
        governed = set(self.coverage.governed)
        return [target for target in self.coverage.matched if target not in governed]

    @property
    def tiles(self) -> tuple[Tile, ...]:
        """The counts on the policy's page."""
        matched, governed = self.coverage.matched, self.coverage.governed
        return (
            Tile("Matches", formats.count(len(matched)), detail=count_targets(matched)),
            Tile("In effect on", formats.count(len(governed)), detail=count_targets(governed)),
            Tile("Overridden on", formats.count(len(matched) - len(governed)), detail=count_targets(self.overridden)),
        )


def policy_rows(rights: Rights, policies: Policies, *, operator: bool) -> list[PolicyRow]:
    """Return policies or operator policies by vhost, then by descending priority."""
    operation = OPERATIONS["operator_policy.set" if operator else "policy.set"]
    rows = []
    for vhost in sorted({policy.vhost for policy in (policies.operator if operator else policies.regular)}):
        can_edit = may(rights, operation, policies.facts.id, vhost)
        covered = in_force(
            policies.targets[vhost], policies.in_vhost(vhost, operator=operator), vhost, policies.version
        )
        rows += [PolicyRow(coverage, can_edit) for coverage in covered]
    return rows


def count_targets(targets: Iterable[PolicyTarget]) -> str:
    """Return "3 queues and 1 exchange", or "" for none."""
    kinds = [target.kind for target in targets]
    counts = {kind: kinds.count(kind) for kind in ("queue", "exchange")}
    return " and ".join(f"{count:,} {kind}{'' if count == 1 else 's'}" for kind, count in counts.items() if count)
