"""Reports the queues that are down or have no quorum."""

from brokers.cluster.availability import find_stopping_queues, locate_lasting_queues
from brokers.core.severity import Severity
from brokers.detection.analysis.findings import build_queue_findings, list_cut_off_nodes, require_analysis
from brokers.detection.detector import Context, Detector, Result
from brokers.findings.codes import Code
from brokers.findings.finding import OUTAGE_DELAY_MS, Finding
from brokers.metrics.series.metrics import Kind
from brokers.status.steps import Step

_DOWN = Finding(
    code=Code.QUEUE_DOWN,
    kind="queue",
    severity=Severity.CRITICAL,
    title="Queue down",
    detail="Messages can’t be published or consumed.",
    advice="Start the nodes that host the queue. A quorum queue needs a majority of its replicas.",
    delay_ms=OUTAGE_DELAY_MS,
    weight=75,
)


def _detect(context: Context) -> Result:
    slots = require_analysis(context, Step.QUEUE_DOWN).list_queues(Step.QUEUE_DOWN)
    if (slots or context.previous) and (cut_off := list_cut_off_nodes(context)):
        # Either side of a partition may have listed the queues, so their states can't be trusted.
        still_down = set(slots).intersection(one.slot for one in context.previous)
        slots = sorted(still_down | _list_stopped_queues(context, cut_off))
    return Result(list(build_queue_findings(context.snapshot, slots, _DOWN).values()))


def _list_stopped_queues(context: Context, cut_off: set[str]) -> set[int]:
    queues = {(one.vhost, one.name): one for one in context.snapshot.table(Kind.QUEUE).objects if one.gone_ms is None}
    nodes = [node.name for node in context.snapshot.table(Kind.NODE).objects]
    hosted = locate_lasting_queues(queues.values(), assume_online=nodes)
    stopped = (one for node in cut_off for one in find_stopping_queues(hosted, node, down=cut_off))
    return {queues[one.vhost, one.name].slot for one in stopped}


DETECTOR = Detector(name="queue_down", label=Step.QUEUE_DOWN.value, detect=_detect)
