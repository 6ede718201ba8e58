"""Pairs each policy with the queues and exchanges that it applies to."""

from collections.abc import Iterable
from dataclasses import dataclass

from brokers.core.text import formats
from brokers.core.units.plurals import format_count_with_noun
from brokers.rabbitmq.operations.table import OPERATIONS
from brokers.rabbitmq.policies.change import PolicyCoverage, PolicyTarget, find_objects_matched_by_policies
from dashboard.accounts.operation_permissions import can_run_operation
from dashboard.accounts.rights import Rights
from dashboard.common.queues.definition import format_arguments
from dashboard.core.tiles import Tile
from dashboard.operations.queries.policies.reading import Policies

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
    """A policy and the objects that it applies to. `can_edit` is true if the user may edit and delete the policy."""

    coverage: PolicyCoverage
    can_edit: bool

    @property
    def apply_to_label(self) -> str:
        return APPLIES_TO.get(self.coverage.policy.apply_to, self.coverage.policy.apply_to)

    @property
    def definition(self) -> tuple[tuple[str, str], ...]:
        """The policy's settings as (key, value) pairs, formatted for display."""
        return format_arguments(self.coverage.policy.keys)

    @property
    def overridden_targets(self) -> list[PolicyTarget]:
        """The queues and exchanges that match this policy but use another policy with a higher priority."""
        governed = set(self.coverage.governed)
        return [target for target in self.coverage.matched if target not in governed]

    @property
    def summary_tiles(self) -> tuple[Tile, ...]:
        matched, governed = self.coverage.matched, self.coverage.governed
        return (
            Tile("Matches", formats.format_count(len(matched)), detail=format_target_counts(matched)),
            Tile("In effect on", formats.format_count(len(governed)), detail=format_target_counts(governed)),
            Tile(
                "Overridden on",
                formats.format_count(len(matched) - len(governed)),
                detail=format_target_counts(self.overridden_targets),
            ),
        )


def build_policy_rows(rights: Rights, policies: Policies, *, operator: bool) -> list[PolicyRow]:
    """Return rows for policies or operator policies, sorted by vhost and descending priority."""
    operation = OPERATIONS["operator_policy.set" if operator else "policy.set"]
    rows = []
    for vhost in sorted({policy.vhost for policy in (policies.operator if operator else policies.regular)}):
        can_edit = can_run_operation(rights, operation, policies.facts.id, vhost)
        covered = find_objects_matched_by_policies(
            policies.targets_by_vhost[vhost], policies.list_in_vhost(vhost, operator=operator), vhost, policies.version
        )
        rows += [PolicyRow(coverage, can_edit) for coverage in covered]
    return rows


def format_target_counts(targets: Iterable[PolicyTarget]) -> str:
    """Return text such as "3 queues and 1 exchange", or an empty string if there are no targets."""
    kinds = [target.kind for target in targets]
    counts = {kind: kinds.count(kind) for kind in ("queue", "exchange")}
    return " and ".join(format_count_with_noun(count, kind) for kind, count in counts.items() if count)
