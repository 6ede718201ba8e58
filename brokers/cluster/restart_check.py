"""Decides whether each node is safe to restart. It queries the broker, because the last poll may predate a failure."""

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from enum import StrEnum

from brokers.cluster.availability import HostedQueue, find_stopping_queues, has_majority, read_replicas
from brokers.core.text.wording import format_quantity, format_truncated_list
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.management.client import Management
from brokers.rabbitmq.management.cluster import CriticalQueue
from brokers.rabbitmq.management.structs import Node, Queue
from brokers.registry.details import QueueDetail
from brokers.registry.temporary_queues import is_temporary_queue

_COLUMNS = (
    "name,vhost,type,node,members,online,slave_nodes,synchronised_slave_nodes,durable,auto_delete,exclusive,arguments"
)
# Only statistics show mirrors, and a stopped replica on a running node. For more queues, they cost the broker too much.
_MAX_QUEUES_WITH_STATISTICS = 2_000
# RabbitMQ lists a replica as online while it is still catching up.
CATCH_UP_MS = 60_000


@dataclass(frozen=True, slots=True)
class QuorumCheck:
    """What would lose its quorum if the node that ran the check stopped.

    `node` is empty if that node is unknown. `error` says why the check has no result. RabbitMQ's own check knows what
    the queue list doesn't: whether a replica can vote.
    """

    node: str = ""
    critical: tuple[CriticalQueue, ...] = ()
    error: str = ""


_PASSED = QuorumCheck()


class RestartVerdict(StrEnum):
    SAFE = "safe"
    UNSAFE = "unsafe"
    UNKNOWN = "unknown"
    # The node may be running on the other side of a partition, so this isn't the same as safe.
    DOWN = "down"


@dataclass(frozen=True, slots=True)
class RestartCheck:
    node: str
    verdict: RestartVerdict
    reason: str
    # The queues and streams that are unavailable without the node.
    queues: Sequence[HostedQueue]


def check_restarts(
    api: Management, recently_away: Collection[str], *, allow_unreplicated: bool = False
) -> list[RestartCheck]:
    """Return each node's verdict. Raises BrokerError."""
    overview = api.fetch_overview()
    quorum = run_quorum_check(api, overview.node)
    is_small = (overview.totals.queues or 0) <= _MAX_QUEUES_WITH_STATISTICS
    listed = api.list_queues(columns=_COLUMNS) if is_small else api.list_queue_definitions()
    empty_vhosts = {vhost.name for vhost in api.list_vhosts()} - {queue.vhost for queue in listed}
    hidden = next((name for name in sorted(empty_vhosts) if not api.can_access_vhost(name)), None)
    # The nodes come last, so that a failure during the slower requests counts.
    nodes = api.list_nodes()
    return judge_restarts(nodes, listed, hidden, recently_away, allow_unreplicated=allow_unreplicated, quorum=quorum)


def run_quorum_check(api: Management, last_node: str | None) -> QuorumCheck:
    """Run the quorum check on whichever node responds. `last_node` is the node that served the preceding request.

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


def judge_restarts(
    nodes: Sequence[Node],
    listed: Sequence[Queue],
    hidden_vhost: str | None = None,
    recently_away: Collection[str] = (),
    *,
    allow_unreplicated: bool = False,
    quorum: QuorumCheck = _PASSED,
) -> list[RestartCheck]:
    queues = sorted(HostedQueue(one.vhost, one.name, read_replicas(one)) for one in listed if not _is_temporary(one))
    # A replicated queue that would stop is the surprise.
    queues.sort(key=lambda queue: (-len(queue.replicas.members), queue.replicas.type == "classic"))
    down = {node.name for node in nodes if not node.running}
    drained = {node.name for node in nodes if node.being_drained}
    stopping_by_node = {one.name: find_stopping_queues(queues, one.name, down=down, drained=drained) for one in nodes}
    critical = _list_critical_queues(quorum, listed, allow_unreplicated=allow_unreplicated)
    # RabbitMQ knows more than the queue list about these, and that may also apply to their other nodes.
    unexplained = set(critical).difference(*stopping_by_node.values())
    checks = []
    for node in nodes:
        stopping = stopping_by_node[node.name]
        blocking = [one for one in stopping if len(one.replicas.members) > 1 or not allow_unreplicated]
        # RabbitMQ's command line also skips a drained node, whose replicas have already stopped.
        refused = critical if node.name == quorum.node and node.name not in drained else []
        if node.name in down:
            verdict, reason = RestartVerdict.DOWN, "The node is stopped, or the other nodes can’t reach it."
        elif harm := _describe_harm(len(nodes), len(down), blocking):
            verdict, reason = RestartVerdict.UNSAFE, harm + _describe_offline(blocking, (down | drained) - {node.name})
        elif refused:
            verdict, reason = RestartVerdict.UNSAFE, _describe_refusal(refused)
        elif doubt := (
            _describe_doubt(nodes, queues, hidden_vhost)
            or _describe_catch_up(node, nodes, recently_away)
            or _describe_quorum_doubt(node, quorum, unexplained)
        ):
            verdict, reason = RestartVerdict.UNKNOWN, doubt
        else:
            verdict, reason = RestartVerdict.SAFE, _describe_safety(nodes, listed, node, stopping)
        # Components have no replicas in the list.
        affected = dict.fromkeys([*(one for one in refused if one.replicas.members), *stopping])
        checks.append(RestartCheck(node.name, verdict, reason, list(affected)))
    return checks


def _list_critical_queues(
    quorum: QuorumCheck, listed: Sequence[Queue], *, allow_unreplicated: bool
) -> list[HostedQueue]:
    """Return the queues and components that RabbitMQ's check names, except for the accepted ones."""
    by_name = {(queue.vhost, queue.name): queue for queue in listed}
    critical = []
    for one in quorum.critical:
        replicas = read_replicas(by_name.get((one.virtual_host, one.name), Queue()))
        if len(replicas.members) != 1 or not allow_unreplicated:
            critical.append(HostedQueue(one.virtual_host, one.name, replicas))
    return critical


def _describe_refusal(critical: Collection[HostedQueue]) -> str:
    names = format_truncated_list(sorted(queue.name for queue in critical)[:3], len(critical))
    return f"RabbitMQ’s quorum check reports no voting replica to spare for {names}."


def _describe_quorum_doubt(node: Node, quorum: QuorumCheck, unexplained: Collection[HostedQueue]) -> str:
    if quorum.error:
        return f"RabbitMQ’s quorum check failed. {quorum.error}"
    # Without a list of replicas, any node may have one.
    own = [queue for queue in unexplained if node.name in (queue.replicas.members or {node.name})]
    if not own or node.being_drained:
        return ""
    return f"{_describe_refusal(own)} To check this node, run rabbitmq-diagnostics check_if_node_is_quorum_critical."


def _is_temporary(queue: Queue) -> bool:
    detail = QueueDetail(
        durable=queue.durable,
        auto_delete=queue.auto_delete,
        exclusive=queue.exclusive,
        arguments=queue.declared_arguments,
    )
    return is_temporary_queue(queue.name, detail)


def _describe_harm(nodes: int, down: int, stopping: Sequence[HostedQueue]) -> str:
    if nodes == 1:
        return "This is the only node, so the broker would be unavailable."
    parts = []
    remaining = nodes - down - 1
    if not has_majority(remaining, nodes):
        parts.append(f"The cluster would have no quorum, with {remaining} of {nodes} nodes running.")
    if stopping:
        parts.append(f"{format_quantity(len(stopping), 'queue')} would stop.")
    return " ".join(parts)


def _describe_offline(queues: Sequence[HostedQueue], away: set[str]) -> str:
    nodes = {name for queue in queues for name in queue.replicas.members - (queue.replicas.online - away)}
    return f" Wait for the replicas on {', '.join(sorted(nodes))}." if nodes else ""


def _describe_safety(
    nodes: Sequence[Node], listed: Sequence[Queue], node: Node, stopping: Sequence[HostedQueue]
) -> str:
    reason = "No queue would stop."
    if stopping:
        reason = "No replicated queue would stop."
    elif any(queue.node == node.name and _is_temporary(queue) for queue in listed):
        reason = "Only temporary queues can stop."
    if len(listed) > _MAX_QUEUES_WITH_STATISTICS or not any(one.uptime for one in nodes):
        reason += " Warren can’t check that the replicas on running nodes are ready."
    return reason


def _describe_doubt(nodes: Sequence[Node], queues: Sequence[HostedQueue], hidden_vhost: str | None) -> str:
    if hidden_vhost is not None:
        return f"The monitoring user can’t read the queues of vhost {hidden_vhost}. Grant it permissions there."
    if any(one.partitions for one in nodes):
        return "The cluster is partitioned."
    if unplaced := sum(not queue.replicas.members for queue in queues):
        return f"RabbitMQ doesn’t report the replicas of {format_quantity(unplaced, 'queue')}. Check again shortly."
    return ""


def _describe_catch_up(node: Node, nodes: Sequence[Node], recently_away: Collection[str]) -> str:
    # A node reports its uptime a few seconds after it starts, or never if statistics are disabled.
    has_uptimes = any(one.uptime for one in nodes)
    for other in nodes:
        has_just_started = has_uptimes and (other.uptime or 0) < CATCH_UP_MS
        if other is not node and other.running and (has_just_started or other.name in recently_away):
            return f"{other.name} has just returned, and its replicas may be catching up. Check again in a minute."
    return ""
