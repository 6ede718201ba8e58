"""The explanations of the recorded slowdowns."""

import numpy as np
import pytest

from brokers.detection.advice.slowdown import explain_slowdown
from brokers.metrics.consumer_states.activity import measure_activity
from tests.apps.scorecard.playback import play_recording
from tests.apps.scorecard.recording import load_recording
from tests.apps.slowdowns.scoring import Verdict, assert_enough_are_right, score_notification, score_text
from tests.apps.slowdowns.service import FAULT_S, NOTIFIED_S, RECORDINGS, build_services

pytestmark = pytest.mark.parametrize("release", ["3.10", "4.3"])

_COUNTERS = {"published": "publish", "delivered": "deliver_get", "acknowledged": "ack", "redelivered": "redeliver"}
_GAUGES = {"ready": "messages_ready", "unacked": "messages_unacknowledged", "consumers": "consumers"}


def measure(recording, service, phase, start_s, end_s):
    """Measure a period from the management API's responses."""
    times_s = [at_s for at_s in recording.polls if start_s <= at_s <= end_s]
    polls = (recording.list_items("queues", at_s) for at_s in times_s)
    queues = [next(one for one in poll if one["name"] == service.queue) for poll in polls]
    series = {
        **{name: [one.get(field) for one in queues] for name, field in _GAUGES.items()},
        **{name: [one.get("message_stats", {}).get(field, 0) for one in queues] for name, field in _COUNTERS.items()},
        "prefetch": [phase.prefetch * (1 if service.case.single_active else phase.consumers)] * len(queues),
        "uncounted": [0] * len(queues),
    }
    arrays = {name: np.array(values, dtype=np.float64) for name, values in series.items()}
    return measure_activity(np.array(times_s), arrays, has_single_active=service.case.single_active)


@pytest.mark.gate
def test_counters_name_the_causes(release):
    recording, scores = load_recording(RECORDINGS / f"{release}.json.xz"), []
    for service in build_services():
        case = service.case
        before = case.before and measure(recording, service, case.before, 10, FAULT_S)
        _, text = explain_slowdown(before, measure(recording, service, case.after, FAULT_S + 20, FAULT_S + 140))
        scores.append(score_text(service, text))
    assert_enough_are_right(scores)
    incomplete = {one.service.case.name for one in scores if one.verdict is Verdict.INCOMPLETE}
    assert incomplete == {"surge-hides-slow", "scale-down-hides-slow"}


@pytest.mark.slow
@pytest.mark.timeout(1200)
@pytest.mark.django_db(transaction=True)
def test_notifications_name_the_causes_and_the_api_is_never_wrong(release):
    services = {service.queue: service for service in build_services()}
    catalog = {service.case.name: service.workload for service in services.values()}
    observer = play_recording(load_recording(RECORDINGS / f"{release}.json.xz"), NOTIFIED_S, catalog=catalog)
    assert_enough_are_right([score_notification(service, observer) for service in services.values()])
    listed = [score_text(services[one["name"]], one["detail"]) for one in observer.problems if one["name"] in services]
    assert {one.service for one in listed} == set(services.values())
    assert [one.text for one in listed if one.verdict is Verdict.WRONG] == []
