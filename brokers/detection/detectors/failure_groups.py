"""Keeps one problem open for each failure group that is new or reopened, and not silenced.

A problem contains no text from messages, because viewers without the peek permission can see it.
"""

from fnmatch import fnmatchcase

from django.db.models import Exists, OuterRef, Q, Subquery, Value
from django.db.models.functions import Coalesce

from brokers.core.clock import DAY_MS
from brokers.core.large_tables import Unindexed, match_unindexed
from brokers.core.severity import Severity
from brokers.core.text import formats
from brokers.core.text.queue_links import get_failure_group_url
from brokers.core.text.wording import format_quantity
from brokers.detection.detector import Context, Detector, Result
from brokers.findings.faults import FAILURE_PREFIX, parse_failure_group_id
from brokers.findings.finding import Finding
from brokers.findings.models import Source
from brokers.messages.content.grouping import VERSION
from brokers.messages.followed.collected import get_collected_queues
from brokers.messages.index.group_rows import find_scanned_group
from brokers.messages.index.index import load_summary
from brokers.messages.index.store import ScanUnavailableError, get_usable_scans
from brokers.messages.models import FailureGroup, GroupEvent, GroupState, Scan, ScanGroup, ScanKind
from brokers.metrics.series.metrics import Kind
from brokers.registry.models import BrokerObject
from brokers.timeline.annotations.models import DEPLOY_WINDOW_MS, Annotation

NEW_DAYS = 7
# A scan or a replay runs the detector at once.
_EVERY_MS = 14_000
_TITLES = {GroupState.NEW: "New kind of failure", GroupState.REOPENED: "Failure reopened"}
_ADVICE = "Fix the cause and replay the messages, or mark the group as resolved."


def find_failure_groups(context: Context, scan: Scan | None = None) -> Result:
    """Pass a `scan` that has just finished, to update the counts of its groups."""
    scope = match_unindexed("broker_id", context.broker.pk)
    groups = FailureGroup.objects.filter(scope, stored_state__in=_TITLES)
    if not context.previous and not groups.exists():
        return Result()
    _clear_outdated_states(scope, context.now_ms)
    previous = {parse_failure_group_id(one.code): one for one in context.previous}
    rescanned = set(scan.groups.filter(count__gt=0).values_list("group", flat=True) if scan else ())
    result = Result(every_ms=_EVERY_MS)
    for group in groups.filter(silence=None).order_by(Unindexed("pk")):
        finding = previous.pop(group.pk, None)
        if finding is None:
            finding = _build_finding(group, "", context.now_ms)
        elif group.pk in rescanned or finding.links != _build_links(group):
            # Regrouping can give the problem's group another key.
            finding = _build_finding(group, finding.source_queue, finding.since_ms)
        result.findings.append(finding)
    for group_id, ended in previous.items():
        fault = ended.get_identity(context.broker.pk)
        text, has_recovered = _describe_ending(group_id, context.now_ms)
        result.final_details[fault] = text
        if not has_recovered:
            result.endings[fault] = text
    return result


def _clear_outdated_states(scope: Q, now_ms: int) -> None:
    """A group stops being new or reopened after a while, or when its messages are gone for good."""
    place = {name: OuterRef(name) for name in ("broker", "vhost", "queue")}
    is_collected = Exists(get_collected_queues().filter(**place))
    scans = get_usable_scans().filter(Q(kind=ScanKind.PEEK) | Q(is_collected))
    complete = scans.filter(**place, limit_reason="", scanned_ms__gte=OuterRef("state_ms"))
    remaining = ScanGroup.objects.filter(group=OuterRef("pk"), scan__in=get_usable_scans(), count__gt=0)
    moves = GroupEvent.Kind.REPLAYED, GroupEvent.Kind.ARCHIVED
    removals = GroupEvent.objects.filter(
        group=OuterRef("pk"), kind__in=[*moves, GroupEvent.Kind.DELETED], at_ms__gte=OuterRef("state_ms")
    )
    last_removal = Coalesce(Subquery(removals.order_by("-at_ms", "-pk").values("kind")[:1]), Value(""))
    # A new grouping version that splits a group hasn't removed its messages.
    alike = {f"group__{name}": OuterRef(name) for name in ("broker", "vhost", "queue", "title")}
    successors = ScanGroup.objects.filter(**alike, scan__in=get_usable_scans(), count__gt=0)
    was_split = Q(Exists(successors), grouping_version__lt=VERSION)
    gone = Q(Exists(complete), ~Exists(remaining), ~was_split, ~Q(last_removal__in=moves))
    groups = FailureGroup.objects.filter(scope, stored_state__in=_TITLES).alias(last_removal=last_removal)
    outdated = groups.filter(gone | Q(detected_ms__lt=now_ms - NEW_DAYS * DAY_MS))
    if outdated.exists():
        outdated.update(stored_state=GroupState.OPEN)


def _build_finding(group: FailureGroup, known_source: str, since_ms: int | None) -> Finding:
    scanned = find_scanned_group(group.pk)
    source = _find_source_queue(scanned) if scanned else None
    if source is None:
        source = known_source
    count = format_quantity(scanned.count, "message") if scanned and scanned.count else "Messages"
    where = f" in {formats.isolate_bidi_text(source)}" if source else ""
    return Finding(
        code=f"{FAILURE_PREFIX}{group.pk}",
        kind="queue",
        vhost=group.vhost,
        name=group.queue,
        severity=Severity.WARNING,
        title=_TITLES[group.state],
        detail=f"{count} failed{where}.{_describe_deploy(group, source)}",
        advice=_ADVICE,
        links=_build_links(group),
        queues=((group.vhost, source),) if source else (),
        source_queue=source,
        messages=scanned.count if scanned else None,
        since_ms=since_ms,
        delay_ms=0,
    )


def _find_source_queue(scanned: ScanGroup) -> str | None:
    """Return the queue in which the messages failed, "" if it is unknown, or None if the scan can't be read."""
    scan = scanned.scan
    try:
        name = load_summary(scan, scanned).source_queue
    except ScanUnavailableError:
        return None
    # A name that the broker doesn't have is only message text.
    queues = BrokerObject.objects.filter(broker_id=scan.broker_id, kind=Kind.QUEUE.value, vhost=scan.vhost)
    return name if name and "\0" not in name and queues.filter(name=name).exists() else ""


def _build_links(group: FailureGroup) -> tuple[tuple[str, str], ...]:
    return (("Open group", get_failure_group_url(group.broker_id, group.vhost, group.queue, group.key)),)


def _describe_deploy(group: FailureGroup, source: str) -> str:
    deploys = Annotation.objects.filter(
        Q(broker=None) | Q(broker_id=group.broker_id),
        Q(vhost=None) | Q(vhost=group.vhost),
        kind=Annotation.Kind.DEPLOY,
        at_ms__range=(group.state_ms - DEPLOY_WINDOW_MS, group.state_ms),
    )
    for deploy in deploys:
        if not (deploy.queues and source) or any(fnmatchcase(name, deploy.queues) for name in (source, group.queue)):
            delay = formats.format_duration(max(1, (group.state_ms - deploy.at_ms) // 1000))
            return f" Seen {delay} after the deploy “{deploy.text}”."
    return ""


def _describe_ending(group_id: int, now_ms: int) -> tuple[str, bool]:
    """Return why a group's problem ended, and whether that is a recovery."""
    group = FailureGroup.objects.filter(pk=group_id).first()
    if group and group.state == GroupState.RESOLVED:
        event = group.events.filter(kind=GroupEvent.Kind.RESOLVED).order_by("pk").last()
        if event and event.job_id:
            return f"Replay {event.job_id} succeeded.", True
        return "The group was marked as resolved.", True
    if group and group.silenced:
        return "The group was silenced.", False
    if group and group.detected_ms < now_ms - NEW_DAYS * DAY_MS:
        return f"After {NEW_DAYS} days, the failure is no longer new. It may still be happening.", False
    return "The group has no messages left.", False


DETECTOR = Detector(
    name="failure_groups", label="Failure group check", detect=find_failure_groups, source=Source.FAILURES
)
