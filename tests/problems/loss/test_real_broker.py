"""Each loss on a real broker is one finding with about the right count, and healthy queues have none."""

import pytest

from brokers.findings.current import get_current_findings
from brokers.timeline.models import ObservedChange
from tests.apps.scorecard.playback import play_recording
from tests.problems.loss.workloads import record_losses
from tests.support.rabbitmq.versions import VERSIONS

pytestmark = [pytest.mark.django_db(transaction=True), pytest.mark.slow, pytest.mark.timeout(900)]

# The broker itself has no name. It loses the transient messages in its restart.
_REMOVED = {
    "": 60,
    "deleted": 200,
    "expiry-burst": 70,
    "overflow-burst": 100,
    "purged": 300,
    "purged-busy": 390,
    "redeclared": 150,
    "staging": 50,
    "unused": 40,
}


@pytest.fixture(scope="module")
def recorded(tmp_path_factory: pytest.TempPathFactory):
    return record_losses(VERSIONS[-1], tmp_path_factory.mktemp("loss") / "rabbitmq")


@pytest.mark.parametrize("prometheus", [True, False])
def test_each_loss_is_one_finding(recorded, prometheus: bool) -> None:
    recording, rejected = recorded
    seen = {}

    def collect(broker_id: int, _at_s: float) -> None:
        seen.update({(one.name, one.code): one for one in get_current_findings(broker_id).findings})

    play_recording(recording, prometheus=prometheus, after_poll=collect)
    expected = _REMOVED | rejected
    expected["broken.retry"] = expected.pop("feeds-broken")
    losses = [one for one in seen.values() if (one.is_loss or one.code == "expiring") and not one.is_follow_up]
    if ("one-reject", "rejects_lost") not in seen:  # A single message can be within the sampling error.
        del expected["one-reject"]
    assert sorted(one.name for one in losses) == sorted(expected)
    assert {one.name: one.messages for one in losses} == pytest.approx(expected, rel=0.3)
    assert ("no-exchange", "failing") not in seen
    assert ("/", "no_dead_letter_route") in seen
    assert ObservedChange.objects.get(action="vhost.delete").detail == "About 50 messages lost"
