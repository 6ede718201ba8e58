"""Every queue that a person sees, as rows."""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np

from brokers.series.metrics import Kind
from dashboard.accounts.rights import Rights
from dashboard.queries.figures.cell_of import why_unknown
from dashboard.queries.figures.facts import BrokerFacts
from dashboard.queries.queues.arrays import BrokerPart, Rows, traits_of


def rows_of(rights: Rights, all_facts: Sequence[BrokerFacts]) -> Rows:
    """Return every queue of some brokers that the person sees."""
    parts = []
    for facts in all_facts:
        if facts.snapshot is None:
            continue
        table = facts.snapshot.table(Kind.QUEUE)
        traits = traits_of(facts.id, table)
        visible = (
            np.arange(len(table.slots))
            if facts.sees_all_vhosts
            else np.flatnonzero(traits.texts["vhost"].where(rights.vhost_test(facts.id)))
        )
        parts.append(
            BrokerPart(
                broker_id=facts.id,
                broker=facts.name,
                table=table,
                traits=traits,
                visible=visible,
                fresh=facts.fresh,
                sees_nodes=facts.sees_all_vhosts,
                why=why_unknown(facts),
                unknown=dict(facts.unknown),
                snapshot=facts.snapshot,
                version=facts.version,
                production=facts.production,
            )
        )
    return Rows(parts)
