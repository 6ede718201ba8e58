"""Runs RabbitMQ's own quorum check, which knows what the queue list doesn't: whether a replica can vote."""

from dataclasses import dataclass

from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.management.client import Management
from brokers.rabbitmq.management.cluster import CriticalQueue


@dataclass(frozen=True, slots=True)
class QuorumCheck:
    """What would lose its quorum if the node that ran the check stopped.

    `node` is empty if that node is unknown. `error` says why the check has no result.
    """

    node: str = ""
    critical: tuple[CriticalQueue, ...] = ()
    error: str = ""


def run_quorum_check(api: Management, last_node: str | None) -> QuorumCheck:
    """Run the check on whichever node responds. `last_node` is the node that served the preceding request.

    The response doesn't name its node, and a load balancer may send each request to another one. A refusal is therefore
    attributed to a node only if that node serves the request before it and the two after it.
    """
    try:
        check = api.run_health_check("node-is-quorum-critical")
        if check is None or check.status == "ok":
            return QuorumCheck()
        if not check.queues:
            return QuorumCheck(error=check.reason or "It gave no reason.")
        next_nodes = {api.fetch_overview().node, api.fetch_overview().node}
    except BrokerError as error:
        return QuorumCheck(error=error.detail)
    return QuorumCheck(last_node if last_node and next_nodes == {last_node} else "", check.queues)
