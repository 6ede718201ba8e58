"""No built-in rule fires on the scorecard's recorded healthy workloads."""

import pytest

from brokers.alerts.models import Alert
from brokers.alerts.rules.built_in import TEMPLATES
from brokers.alerts.rules.document import document_to_rule
from tests.apps.scorecard.catalog import WORKLOADS
from tests.apps.scorecard.playback import play_recording
from tests.apps.scorecard.recording import RECORDINGS, load_recording

pytestmark = [pytest.mark.django_db(transaction=True), pytest.mark.slow, pytest.mark.timeout(1200)]


def test_built_in_rules_fire_only_on_incidents() -> None:
    for template in TEMPLATES:
        rule = document_to_rule(template.document)
        rule.changed_ms = 1
        rule.save()
    play_recording(load_recording(RECORDINGS / "4.3-node.json.xz"))
    healthy = {workload.team for workload in WORKLOADS.values() if not workload.fault_s}
    fired = Alert.objects.exclude(fired_ms=None).values_list("rule__name", "vhost", "object")
    assert [(rule, name) for rule, vhost, name in fired if healthy & {vhost, name.partition(".")[0]}] == []
    assert {"High redelivery ratio", "Dead letters arrive"} <= {rule for rule, _, _ in fired}
