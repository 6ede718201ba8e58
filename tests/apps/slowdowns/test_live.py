"""A running Warren explains thirty slowdowns, and each team then starts as many consumers as it suggests."""

import pytest

from tests.apps.scorecard.live import run_live
from tests.apps.slowdowns.scoring import Verdict, assert_enough_are_right, score_notification
from tests.apps.slowdowns.service import NOTIFIED_S, build_services
from tests.support.rabbitmq.versions import VERSIONS

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1200)]

_END_S = NOTIFIED_S + 150
# New consumers have subscribed and show in the statistics by then.
_STARTED_S = 15


def test_causes_are_right_and_the_suggested_consumers_keep_up(tmp_path):
    services, scaled_s = build_services(), {}

    def follow_suggestions(observer):
        for service in services:
            if service not in scaled_s and (consumers := score_notification(service, observer).suggested_consumers):
                service.scale_to(consumers)
                scaled_s[service] = observer.read_time_s()

    workloads = [service.workload for service in services]
    recording, observer = run_live(
        VERSIONS[-1], workloads, _END_S, tmp_path, listener=False, prometheus=True, after_sample=follow_suggestions
    )

    def read_depth(service, at_s):
        return next(one["messages"] for one in recording.list_items("queues", at_s) if one["name"] == service.queue)

    assert len(recording.workloads) == len(services)
    scores = [score_notification(service, observer) for service in services]
    assert_enough_are_right(scores)
    depths = {one: (read_depth(one, at_s + _STARTED_S), read_depth(one, _END_S)) for one, at_s in scaled_s.items()}
    for service, (first, last) in depths.items():
        print(f"{service.case.name}: scaled at {scaled_s[service]:.0f} s, and went from {first} to {last} messages")
    assert [one.case.name for one, (first, last) in depths.items() if last >= first] == []
    without_suggestion = [one for one in scores if one.verdict is Verdict.RIGHT and one.service not in scaled_s]
    assert all(one.service.case.single_active or "Redelivery loop" in one.text for one in without_suggestion)
