"""Detects when a broker's URL alternates between two clusters, which would mix their data.

Warren assumes that a new cluster has permanently replaced the old one after a dozen consecutive responses from the new
cluster, or immediately if its nodes have new names and started after the old cluster was last seen. While the URL
alternates, nothing is stored, because a queue list doesn't show which cluster it came from.
"""

from collections.abc import Sequence
from itertools import groupby

import msgspec

from brokers.polling.models import PollState
from brokers.polling.responses.types import NodeReport
from brokers.polling.snapshot.events import PolledBroker, decode_polled_broker
from brokers.rabbitmq.errors import ErrorKind, ResponseError
from brokers.registry.models import Broker

# Consecutive polls that must reach another cluster before the change is considered permanent.
_FOR_GOOD = 12


def record_responding_cluster(broker: Broker, state: PollState, nodes: Sequence[NodeReport], now_ms: int) -> None:
    """Remember whether a poll reached another cluster. Writes nothing unless one of the recent polls did."""
    before = decode_polled_broker(state.facts)
    if before is None or not nodes:
        return
    recent = (*before.other_responders, _describe_other_cluster(before, state, nodes, now_ms))[-_FOR_GOOD:]
    if not any(recent) or state.capabilities_revision != broker.revision:
        recent = ()
    if recent != before.other_responders:
        state.facts = msgspec.json.encode(msgspec.structs.replace(before, other_responders=recent))
        PollState.objects.filter(broker_id=broker.id, claim=state.claim).update(facts=state.facts)


def raise_if_different_cluster_responds(
    broker: Broker, state: PollState, nodes: Sequence[NodeReport], now_ms: int
) -> None:
    """Raise ResponseError if the nodes belong to a different cluster than before, or if the URL is alternating."""
    before = decode_polled_broker(state.facts)
    if before is None or state.capabilities_revision != broker.revision:
        return  # the previous nodes are unknown, or the broker was edited
    episodes = [next(names) for is_other, names in groupby(before.other_responders, bool) if is_other]
    if len(episodes) > 1:
        other = episodes[-1]
    else:
        other = _describe_other_cluster(before, state, nodes, now_ms) if state.failures < _FOR_GOOD else ""
    if other:
        raise ResponseError(
            ErrorKind.OTHER_CLUSTER,
            f"A different cluster is responding at {broker.management_url}: {other} instead of "
            f"{', '.join(sorted(_list_running_nodes(before)))}.",
            "If this URL alternates between two clusters, enter the URL of a single node instead. A node that lost its "
            "data must rejoin its cluster. If the change is permanent, Warren will switch after a few more polls.",
        )


def _describe_other_cluster(before: PolledBroker, state: PollState, nodes: Sequence[NodeReport], now_ms: int) -> str:
    """Return the names of the running nodes if they form another cluster, and otherwise an empty string."""
    listed, running = {node.name for node in nodes}, {node.name for node in nodes if node.running is not False}
    ran = _list_running_nodes(before)
    if not before.listed or not ran or not running:
        return ""
    is_new = not any(node.uptime_s * 1000 > now_ms - (state.last_ok_ms or 0) for node in nodes)
    if listed.isdisjoint(before.nodes):
        is_other = not is_new
    else:
        # A node that lost its disk starts a cluster of its own, while its former peers still list it as down.
        restarted_alone = len(listed) == 1 and len(ran) > 2 and is_new
        is_other = listed.isdisjoint(ran) or running.isdisjoint(before.nodes) or restarted_alone
    return ", ".join(sorted(running)) if is_other else ""


def _list_running_nodes(polled: PolledBroker) -> set[str]:
    return {name for name, node in polled.nodes.items() if node.running is not False}
