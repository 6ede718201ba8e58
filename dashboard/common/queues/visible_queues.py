"""Collects the queues that a user can see into rows for filtering and sorting."""

from collections.abc import Sequence

import numpy as np

from brokers.metrics.series.metrics import Kind
from dashboard.accounts.rights import Rights
from dashboard.common.metrics.cell_builders import explain_missing_data
from dashboard.common.metrics.facts import VisibleBrokerState
from dashboard.common.queues.arrays import BrokerQueues, QueueRows, get_queue_attribute_columns
from dashboard.common.queues.verdicts import load_verdicts


def build_visible_queue_rows(rights: Rights, all_facts: Sequence[VisibleBrokerState]) -> QueueRows:
    parts = []
    for facts in all_facts:
        if facts.snapshot is None:
            continue
        table = facts.snapshot.table(Kind.QUEUE)
        traits = get_queue_attribute_columns(facts.id, table)
        visible = (
            np.arange(len(table.slots))
            if facts.sees_all_vhosts
            else np.flatnonzero(
                traits.texts["vhost"].build_mask_of_matching_rows(rights.build_vhost_predicate_for_role(facts.id))
            )
        )
        parts.append(
            BrokerQueues(
                broker_id=facts.id,
                broker=facts.name,
                table=table,
                traits=traits,
                visible=visible,
                fresh=facts.has_fresh_data,
                sees_nodes=facts.sees_all_vhosts,
                why=explain_missing_data(facts),
                unknown=dict(facts.unknown),
                snapshot=facts.snapshot,
                verdicts=load_verdicts(facts),
                version=facts.version,
                production=facts.production,
            )
        )
    return QueueRows(parts)
