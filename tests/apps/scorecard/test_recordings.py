"""Recorded brokers, from the poll to the webhook."""

import lzma
import re

import pytest

from tests.apps.scorecard.catalog import WORKLOADS
from tests.apps.scorecard.irregular_polls import list_false_claims
from tests.apps.scorecard.playback import play_recording
from tests.apps.scorecard.recording import RECORDINGS, decode_series, encode_series, load_recording
from tests.apps.scorecard.report import format_claims
from tests.apps.scorecard.scoring import score_warren

pytestmark = pytest.mark.gate

NAMES = sorted(path.name.removesuffix(".json.xz") for path in RECORDINGS.iterdir())
# Through a load balancer alone, Warren has no Prometheus.
BALANCED = sorted({f"4.3-{one.setup.name}" for one in WORKLOADS.values() if one.setup.has_balancer})
VIEWS = [*((name, True) for name in NAMES), *((name, False) for name in BALANCED)]


@pytest.mark.django_db(transaction=True)
def test_down_node_reaches_the_owner_of_its_queue():
    recording, workload = load_recording(RECORDINGS / "4.3-cluster.json.xz"), WORKLOADS["node-down"]
    recording.polls = [at_s for at_s in recording.polls if -40 < at_s - workload.fault_s < 90]
    observer = play_recording(recording)
    assert score_warren(workload, observer).passed
    assert {one["channel"] for one in observer.notifications} == {workload.team, "fallback"}


@pytest.mark.slow
@pytest.mark.timeout(1200)
@pytest.mark.django_db(transaction=True)
@pytest.mark.parametrize(("name", "prometheus"), VIEWS)
def test_irregular_polls_cause_no_false_loss_or_recovery(name, prometheus):
    recording = load_recording(RECORDINGS / f"{name}.json.xz")
    observer = play_recording(recording, prometheus=prometheus, seed=1)
    assert list_false_claims([WORKLOADS[one] for one in recording.workloads], observer) == []


@pytest.mark.slow
@pytest.mark.timeout(1200)
@pytest.mark.django_db(transaction=True)
@pytest.mark.parametrize(("name", "prometheus"), VIEWS)
def test_no_miss_false_alarm_or_contradicting_page(name, prometheus):
    recording = load_recording(RECORDINGS / f"{name}.json.xz")
    observer = play_recording(recording, prometheus=prometheus, pages=True)
    scores = [score_warren(WORKLOADS[one], observer) for one in recording.workloads]
    print(format_claims(observer.claims))
    assert [score for score in scores if not score.passed] == []
    assert [claim for claim in observer.claims if claim.is_contradicted] == []
    assert list_false_claims([score.workload for score in scores], observer) == []
    if name.endswith("routine"):
        assert [one["rule"] for one in observer.notifications] == ["Queue emptied"]
    if name.endswith(("node", "production")):
        assert {claim.place for claim in observer.claims} >= {"header", "outcomes card", "consumers table"}


@pytest.mark.slow
@pytest.mark.timeout(1200)
@pytest.mark.django_db(transaction=True)
def test_stale_unacked_messages_of_a_frozen_node_are_no_loss():
    """Recorded at a load of 60. RabbitMQ reported 600 unacked messages for two minutes after they were acked."""
    recording = load_recording(RECORDINGS.with_name("overloaded") / "4.3-failover.json.xz")
    recording.polls = [at_s for at_s in recording.polls if at_s < 880]
    observer = play_recording(recording, prometheus=False)
    assert {one["rule"] for one in observer.notifications} == {"Node down", "No consumers"}


@pytest.mark.slow
@pytest.mark.timeout(1200)
@pytest.mark.django_db(transaction=True)
def test_redelivered_backlog_of_a_frozen_node_is_neither_lost_nor_stalled():
    recording = load_recording(RECORDINGS.with_name("overloaded") / "4.3-redelivered.json.xz")
    recording.polls = [at_s for at_s in recording.polls if at_s < 600]
    observer = play_recording(recording, prometheus=False)
    assert {one["title"] for one in observer.problems if one["name"] == "ledger.held.dlq"} == set()


@pytest.mark.slow
@pytest.mark.parametrize("name", NAMES)
def test_recording_has_all_workloads_and_no_local_details(name):
    path = RECORDINGS / f"{name}.json.xz"
    expected = {one.name for one in WORKLOADS.values() if one.setup.name == name.partition("-")[2]}
    assert set(load_recording(path).workloads) == expected
    assert not re.findall(rb'/(?:tmp|home|root|usr|var)/|"password_hash"', lzma.decompress(path.read_bytes()))


def test_encoding_keeps_values_and_missing_fields():
    values = [{"a": 5, "b": {"c": "x"}}, {}, {"a": 2, "b": {"c": None, "d": [1]}}, {"a": 9, "e": 0.5}]
    assert decode_series(encode_series(values), len(values)) == values
