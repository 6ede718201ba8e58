"""Destroyed messages don't recover, so a loss that stops unacknowledged stays listed as an event."""

from collections.abc import Sequence

from brokers.detection.detector import Context
from brokers.detection.detectors.discards import text
from brokers.detection.detectors.discards.episodes import Episode
from brokers.findings.current import get_current_findings
from brokers.findings.faults import STOPPED_SUFFIX
from brokers.findings.finding import Finding
from brokers.findings.models import Occurrence


def list_follow_ups(context: Context, remembered: Sequence[Episode], stopped: Sequence[Episode]) -> list[Finding]:
    """Return the events of the episodes that have just `stopped`, and the earlier ones that are still open."""
    if not stopped and not any(one.is_follow_up for one in context.previous):
        return []
    broker_id = context.broker.pk
    current = get_current_findings(broker_id)
    # Acknowledged events aren't among the current findings.
    unexpected = {one.target for one in current.findings if one.is_loss and one.verdict is None}
    rows = Occurrence.objects.filter(broker_id=broker_id, ended_ms=None).exclude(acknowledged_ms=None)
    acknowledged = set(rows.values_list("key", flat=True)) if stopped else set()
    stopped_keys = {(one.slot, one.reason) for one in stopped}
    events = []
    for episode in remembered:
        fault = text.identify_episode(broker_id, episode)
        target = (fault.kind, fault.vhost, fault.name, fault.code)
        event = current.reported_by_target.get((*target[:3], fault.code + STOPPED_SUFFIX))
        if (episode.slot, episode.reason) in stopped_keys and target in unexpected and fault.key not in acknowledged:
            earlier = event if event and event.target in unexpected else None
            event = text.build_follow_up(current.reported_by_target[target], episode, earlier)
        if event:
            events.append(event)
    return events
