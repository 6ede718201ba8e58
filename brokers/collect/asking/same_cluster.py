"""Whether the cluster that answers is the one that is watched. An address can lead to two clusters by turns.

Figures and definitions of both would else be mixed. A cluster that takes the place of another one for good is watched
once it has answered a dozen times in a row; one that started after the other was last there, at once.
"""

from __future__ import annotations

from collections.abc import Mapping

from brokers.collect.frame.events import seen_of
from brokers.collect.models import PollState
from brokers.rabbitmq.errors import AnswerError, ErrorKind
from brokers.registry.models import Broker

# So many polls in a row that find another cluster show that the address leads there for good.
_FOR_GOOD = 12


def check(broker: Broker, state: PollState, uptimes_ms: Mapping[str, float], now_ms: int) -> None:
    """Raise AnswerError where these nodes are none of the watched cluster's; `uptimes_ms` by node, NaN: unknown."""
    before = seen_of(state.facts)
    if before is None or not before.listed or state.capabilities_revision != broker.revision:
        return  # nothing is known of what answers there, or the address was edited
    if not uptimes_ms or not before.nodes or before.nodes.keys() & uptimes_ms.keys() or state.failures >= _FOR_GOOD:
        return
    away_ms = now_ms - (state.last_ok_ms or 0)
    if not any(uptime_ms > away_ms for uptime_ms in uptimes_ms.values()):
        return
    now, then = (", ".join(sorted(names)) for names in (uptimes_ms, before.nodes))
    raise AnswerError(
        ErrorKind.OTHER_CLUSTER,
        f"A different cluster is responding at {broker.management_url}: {now} instead of {then}.",
        "If this URL alternates between two clusters, enter the URL of a single node instead. If the change is "
        "permanent, Warren will switch to the new cluster after a few more polls.",
    )
