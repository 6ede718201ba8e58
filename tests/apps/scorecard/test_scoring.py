"""The scorecard must fail a Warren that is late, vague or noisy, or that notifies the wrong team."""

import pickle
from dataclasses import replace

from tests.apps.scorecard.catalog import WORKLOADS
from tests.apps.scorecard.observer import Observer
from tests.apps.scorecard.recording import Recording
from tests.apps.scorecard.scoring import score_warren
from tests.apps.scorecard.thresholds import Alert, evaluate_thresholds

HANG, BATCH = WORKLOADS["hang"], WORKLOADS["periodic-batch"]


def passes(workload, *notifications, problems=()):
    return score_warren(workload, Observer(None, None, list(notifications), list(problems))).passed


def notify(workload, delay_s, line="Stalled", **fields):
    objects = [{"vhost": "shop", "name": f"{workload.team}.work", "line": line}]
    payload = {
        "severity": "warning",
        "status": "firing",
        "title": "Warning",
        "rule": line,
        "text": "Restart stalled consumers.",
        "objects": objects,
    }
    return payload | {"channel": workload.team, "at_s": workload.fault_s + delay_s} | fields


def test_incident_passes_only_if_its_owner_gets_the_cause_in_time():
    assert passes(HANG, notify(HANG, 300))
    assert not passes(HANG)
    assert not passes(HANG, notify(HANG, 301))
    assert not passes(HANG, notify(HANG, 60, "Long queue"))
    assert not passes(HANG, notify(HANG, 60, channel="fallback"))
    assert not passes(HANG, notify(HANG, 60, status="resolved"))
    assert not passes(HANG, notify(HANG, -1), notify(HANG, 60))


def test_resolved_is_false_until_the_workload_recovers():
    sent = notify(HANG, 60), notify(HANG, 200, status="resolved", title="Resolved: Stalled")
    assert not passes(HANG, *sent)
    assert passes(replace(HANG, recovers_s=HANG.fault_s + 150), *sent)


def test_forbidden_advice_fails_an_incident():
    assert not passes(replace(HANG, forbidden=("restart",)), notify(HANG, 60))


def test_ending_must_be_reported():
    deleted = replace(HANG, ending="deleted")
    assert not passes(deleted, notify(HANG, 60))
    assert passes(deleted, notify(HANG, 60), notify(HANG, 400, "Deleted", status="resolved", title="Ended: Stalled"))


def test_healthy_workload_may_only_warn_during_two_cycles():
    warning = {"team": BATCH.team, "severity": "warning", "title": "No consumers"}
    assert passes(BATCH, problems=[warning | {"at_s": 360}])
    assert not passes(BATCH, problems=[warning | {"at_s": 361}])
    assert not passes(BATCH, notify(BATCH, 10, channel="fallback"))


def test_threshold_fires_once_after_an_unbroken_minute():
    depths = {0: 101, 30: 100, 60: 101, 90: 101, 120: 101, 150: 101}
    responses = {
        f"/api/{path}": [{"at_ms": 0, "severity": "warning", "status": 200}]
        for path in ("channels", "connections", "nodes")
    }
    responses["/api/queues"] = [
        {
            "at_ms": at_s * 1000,
            "severity": "warning",
            "status": 200,
            "items": {"q": {"vhost": "shop", "name": "q", "messages_ready": ready}},
        }
        for at_s, ready in depths.items()
    ]
    responses["/api/queues"][3] = {"at_ms": 90_000, "severity": "warning", "status": 0}
    assert evaluate_thresholds(Recording("", 0, [], list(depths), responses), 100) == [Alert("depth", "shop", "q", 120)]


def test_workloads_can_return_from_the_process_that_scores_them():
    assert pickle.loads(pickle.dumps(WORKLOADS)).keys() == WORKLOADS.keys()
