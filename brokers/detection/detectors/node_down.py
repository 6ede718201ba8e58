"""Reports the nodes that aren't running."""

from collections.abc import Sequence

from msgspec import Struct
from msgspec.structs import replace

from brokers.cluster.availability import find_stopping_queues, has_majority, locate_lasting_queues
from brokers.core.severity import Severity
from brokers.core.text.wording import format_quantity
from brokers.detection.analysis.findings import RETURNS, find_event_start, list_returned_nodes, require_analysis
from brokers.detection.analysis.snapshot import HealthAnalysis
from brokers.detection.detector import Context, Detector, Result
from brokers.findings.codes import Code
from brokers.findings.finding import OUTAGE_DELAY_MS, Finding
from brokers.metrics.series.metrics import Kind
from brokers.polling.models import BrokerEvent, PollState
from brokers.polling.snapshot.events import EventKind
from brokers.status.nodes import MAINTENANCE_MINUTES, NodeHealth
from brokers.status.steps import Step

_DOWN = Finding(
    code=Code.NODE_DOWN,
    kind="node",
    severity=Severity.CRITICAL,
    title="Node down",
    advice="Start the node, and check its log to see why it stopped.",
    delay_ms=OUTAGE_DELAY_MS,
    weight=80,
)
_MAINTENANCE = replace(
    _DOWN,
    severity=Severity.NOTICE,
    title="Node in maintenance",
    advice=f"Start the node within {MAINTENANCE_MINUTES} minutes of its drain. For longer work, add a silence.",
)
_CUT_OFF = replace(
    _DOWN,
    title="Node cut off",
    is_cut_off=True,
    detail="Network partition: the node is running, but the majority of the cluster can’t reach it. "
    "Its clients can’t use quorum queues or streams.",
    advice="Restore the network between the nodes. Until then, remove this node from the load balancer.",
)
# A node that is stopping or starting can give one contradictory poll.
_CONTRADICTIONS = 2
_FORGET_MS = 300_000
# After a node returns, its replicas can be listed as offline for this long.
_RECOVERY_MS = 120_000


class _State(Struct):
    """RabbitMQ 4.3 lists no partitions. Each side only reports the other as down."""

    # Since when some node has been down.
    since_ms: int = 0
    # When the nodes that are reported as down last served their metrics.
    alive_ms: list[int] = []


def _list_events(context: Context, since_ms: int) -> list[tuple[int, str, str]]:
    events = BrokerEvent.objects.filter(broker=context.broker, kind__in=(*RETURNS, EventKind.NODE_DOWN))
    return list(events.filter(at_ms__gte=since_ms).values_list("at_ms", "kind", "node"))


def _find_switches(events: Sequence[tuple[int, str, str]]) -> set[int]:
    """When the other side responds, some nodes go down just as others return without a restart."""
    ups = {at_ms for at_ms, kind, _ in events if kind == EventKind.NODE_UP}
    return {at_ms for at_ms, kind, _ in events if kind == EventKind.NODE_DOWN and at_ms in ups}


def _has_minority_listed_queues(context: Context, down: set[str]) -> bool:
    """Return whether a queue's only online replicas are on nodes that are down, although most of its nodes run."""
    listed_ms = PollState.objects.filter(broker=context.broker).values_list("definitions_ms", flat=True).first()
    events = _list_events(context, (listed_ms or context.now_ms) - _RECOVERY_MS)
    switches = _find_switches(events)
    returned = {node for at_ms, kind, node in events if kind in RETURNS and at_ms not in switches}
    queues = locate_lasting_queues(context.snapshot.table(Kind.QUEUE).objects, returned)
    replicas = {queue.replicas for queue in queues if queue.replicas.type == "quorum"}
    return any(one.online and one.online <= down and len(one.members - down) >= one.needed for one in replicas)


def _find_cut_off_nodes(context: Context, state: _State, nodes: Sequence[NodeHealth]) -> set[str]:
    """Return the minority, if stopped nodes still serve metrics or a load balancer reaches both sides."""
    down = [node for node in nodes if node.running == 0]
    state.since_ms = state.since_ms or context.now_ms
    if all(node.uptime > 0 for node in down):
        state.alive_ms = [*state.alive_ms, context.now_ms][-_CONTRADICTIONS:]
    start_ms = max(state.since_ms, context.now_ms - _FORGET_MS)
    switches = _find_switches(_list_events(context, start_ms))
    contradictions = len(switches) + sum(at_ms >= start_ms for at_ms in state.alive_ms)
    names = {node.name for node in down}
    # A load balancer can stay with the majority for long. Only a node's metrics show that it has stopped since.
    was_cut_off = names == {one.name for one in context.previous if one.is_cut_off}
    continues = was_cut_off and len(state.alive_ms) < _CONTRADICTIONS
    is_partition = contradictions >= _CONTRADICTIONS or continues or _has_minority_listed_queues(context, names)
    if not is_partition or any(node.partitions or node.drained_ms for node in nodes):
        return set()
    is_minority_view = has_majority(len(down), len(nodes))
    return {node.name for node in nodes if (node.running != 0) == is_minority_view}


def _detect(context: Context) -> Result:
    analysis = require_analysis(context, Step.NODE_SUMMARY)
    down = {node.name: node for node in analysis.nodes if node.running == 0}
    if not down:
        return Result(state=_State())
    state = context.load_state(_State)
    if cut_off := _find_cut_off_nodes(context, state, analysis.nodes):
        return Result([replace(_CUT_OFF, name=name) for name in sorted(cut_off)], state=state)
    queues = locate_lasting_queues(context.snapshot.table(Kind.QUEUE).objects, list_returned_nodes(context))
    drained = {node.name for node in analysis.nodes if node.drained_ms is not None}
    findings = []
    for name, node in down.items():
        stopped = find_stopping_queues(queues, name, down=down, drained=drained)
        finding = _build_finding(context, analysis, node, len(stopped))
        findings.append(replace(finding, name=name, since_ms=find_event_start(context, Code.NODE_DOWN, name)))
    return Result(findings, state=state)


def _build_finding(context: Context, analysis: HealthAnalysis, node: NodeHealth, stopped: int) -> Finding:
    running = sum(one.running != 0 for one in analysis.nodes)
    status = f"{running} of {len(analysis.nodes)} nodes {'is' if running == 1 else 'are'} running."
    if stopped:
        status += f" {format_quantity(stopped, 'queue')} on this node {'is' if stopped == 1 else 'are'} unavailable."
    if not has_majority(running, len(analysis.nodes)):
        return replace(_DOWN, detail=f"The cluster has lost quorum: {status}")
    if stopped:
        return replace(_DOWN, detail=status)
    if node.is_in_planned_maintenance(context.now_ms):
        return replace(_MAINTENANCE, detail=f"The node was drained before it stopped. {status}")
    if any(vhost.readable is False for vhost in analysis.vhosts):
        return replace(_DOWN, detail=f"{status} Queues in the vhosts that Warren can’t read may be unavailable.")
    detail = f"{status} No queue is known to be unavailable, but the cluster has less redundancy."
    return replace(_DOWN, severity=Severity.WARNING, detail=detail)


DETECTOR = Detector(name="node_down", label="Node availability check", detect=_detect)
