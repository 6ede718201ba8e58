"""Names the checks that crashed or hung, so that no page claims that there are no problems."""

from collections.abc import Sequence

from brokers.alerts.evaluation.evaluate import EVALUATION, RULE_PART
from brokers.core import clock
from brokers.detection.detector import Schedule
from brokers.detection.registry import get_detectors
from brokers.jobs.periodic.models import FAILURE_EXPIRES_MS, TaskStatus
from brokers.status.steps import Step
from dashboard.common.metrics.facts import VisibleBrokerState


def find_failed_checks(all_facts: Sequence[VisibleBrokerState]) -> dict[int, list[str]]:
    """Return the labels of the failed checks by broker ID, for the brokers that have any."""
    labels = {facts.id: set(facts.failed_parts) for facts in all_facts}
    in_background = {
        EVALUATION,
        *Step,
        *(one.label for one in get_detectors().values() if one.schedule is not Schedule.POLL),
    }
    since_ms = clock.now_ms() - FAILURE_EXPIRES_MS
    failing = TaskStatus.objects.filter(broker_id__in=labels, failures__gt=0, failed_ms__gt=since_ms)
    for broker_id, name in failing.values_list("broker_id", "name"):
        if name in in_background:
            labels[broker_id].add(name)
        elif name.startswith(RULE_PART):
            labels[broker_id].add(EVALUATION)  # The user may not be allowed to see the rule.
    return {broker_id: sorted(own) for broker_id, own in labels.items() if own}
