"""Reports the objects that Warren added to a broker and that need a user's decision."""

from django.urls import reverse

from brokers.core.severity import Severity
from brokers.core.text.queue_links import build_queue_url
from brokers.detection.detector import Context, Detector, Result
from brokers.findings.faults import POLICY_COPY, STRANDED
from brokers.findings.finding import Finding
from brokers.findings.models import Source
from brokers.messages.models import LimitProblem, QueueHold, UnlimitedQueue
from brokers.messages.reading.delivery_limit.interrupted_reads import describe_stranded_messages


def _detect(context: Context) -> Result:
    unlimited = UnlimitedQueue.objects.filter(broker=context.broker).exclude(problem="").order_by("pk")
    holds = QueueHold.objects.filter(broker=context.broker, stranded__gt=0).exclude(safety_queue="").order_by("pk")
    return Result([*map(_describe_policy, unlimited), *map(_describe_safety_queue, holds)])


def _describe_safety_queue(row: QueueHold) -> Finding:
    advice = "Check that the safety queue has no consumers, and that Warren’s management user may read and delete it."
    return Finding(
        code=STRANDED,
        kind="queue",
        vhost=row.vhost,
        name=row.queue,
        severity=Severity.WARNING,
        title="Messages are waiting in a safety queue",
        detail=describe_stranded_messages(row),
        advice=f"{advice} Warren then archives the remaining messages.",
        links=(("Open safety queue", build_queue_url(row.broker_id, row.vhost, row.safety_queue)),),
        messages=row.stranded,
    )


def _describe_policy(row: UnlimitedQueue) -> Finding:
    url = reverse("pages:limit_policy", args=[row.broker_id], query={"vhost": row.vhost, "name": row.queue})
    link = ("Review policy", url)
    advice = "Review Warren’s policy. Warren first shows what a change would delete."
    if row.problem == LimitProblem.COPY:
        advice = (
            "Replace it with an operator policy. Once the queue is empty, Warren removes the copy and stops following."
        )
    elif row.problem == LimitProblem.CONSUMERS:
        link = ("Open Warren’s objects", reverse("pages:broker_objects", args=[row.broker_id]))
        advice = "Remove the policy if the consumers need the limit. Warren first shows which messages are at risk."
    return Finding(
        code=POLICY_COPY,
        kind="queue",
        vhost=row.vhost,
        name=row.queue,
        severity=Severity.WARNING,
        title=LimitProblem(row.problem).label,
        detail=row.detail,
        advice=advice,
        links=(link,),
    )


DETECTOR = Detector(name="own_objects", label="Warren’s objects check", detect=_detect, source=Source.FAILURES)
