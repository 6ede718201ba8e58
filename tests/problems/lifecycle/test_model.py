"""Generated faults, rules, edits, silences, acknowledgments, owners, restarts and outages, judged at the receiver."""

from collections import defaultdict
from itertools import pairwise

import pytest
from django.db import transaction
from hypothesis import HealthCheck, Phase, example, given, settings
from hypothesis import strategies as st

from brokers.core.severity import RANKS
from tests.problems.lifecycle.site import CHANNELS, DETECTED, POLL_S, QUEUES, Site, parse_ms
from tests.support.examples import scale_examples

pytestmark = [pytest.mark.gate, pytest.mark.timeout(3600), pytest.mark.django_db]

# A fault that returns within this time continues.
GRACE_MS = 60_000
queues, names = st.sampled_from(QUEUES), st.sampled_from(["Long", "Huge"])
rule_fields = st.fixed_dictionaries(
    {
        "above": st.sampled_from([5, 6, 100]),
        "severity": st.sampled_from(["warning", "critical"]),
        "exclude": st.lists(queues, max_size=1),
        "enabled": st.sampled_from([True, True, True, False]),
    }
)
set_queue = st.tuples(st.just("set_queue"), queues, st.sampled_from([0, 50, 600]), st.sampled_from([0, 1]))
save_rule = st.tuples(st.just("save_rule"), names, rule_fields, st.booleans())
actions = st.one_of(
    set_queue,
    save_rule,
    st.tuples(st.just("delete_rule"), names),
    st.tuples(st.just("set_owner"), queues, st.sampled_from(CHANNELS)),
    st.tuples(st.just("silence"), queues, st.sampled_from([100, 3600])),
    st.tuples(st.just("end_silences")),
    st.tuples(st.just("acknowledge"), queues, st.booleans()),
    st.tuples(st.just("set_status"), st.sampled_from(CHANNELS), st.sampled_from([204, 404, 503])),
    st.tuples(st.just("recover_after_request"), st.sampled_from(CHANNELS)),
    st.tuples(st.just("restart"), st.sampled_from([0, 120])),
)
polls = st.sampled_from([1, 2, 6, 13])
histories = st.builds(
    lambda first, rest: [*first, *rest],
    st.tuples(st.tuples(save_rule, polls), st.tuples(set_queue, polls), st.tuples(set_queue, polls)),
    st.lists(st.tuples(actions, polls), min_size=4, max_size=12),
)
RULE = {"above": 5, "severity": "warning", "exclude": [], "enabled": True}
FIRING = [(("save_rule", "Long", RULE, False), 1), *((("set_queue", queue, 600, 0), 6) for queue in QUEUES)]


class JudgedSite(Site):
    def __init__(self, clock, receiver) -> None:
        super().__init__(clock, receiver)
        # When each queue's problem was acknowledged, for as long as nothing has happened that could end that.
        self.acknowledged = {}

    def acknowledge(self, queue, is_alert) -> None:
        for problem in self.list_problems():
            if problem["name"] == queue and any(one == queue for _, one in self.list_faults()):
                path = f"/brokers/{self.broker.pk}/problems/{problem['key']}"
                if is_alert and len(problem["alert_ids"]) == 1 and problem["sources"] == ["alert"]:
                    path = f"/alerts/{problem['alert_ids'][0]}"
                self.acknowledged[queue] = parse_ms(self.call("POST", f"{path}/acknowledge", {})["acknowledged_at"])

    def play(self, action, polls) -> None:
        before = self.list_faults()
        getattr(self, action[0])(*action[1:])
        self.note_changes(is_edit=action[0].endswith("_rule"))
        after = self.list_faults()
        for queue in QUEUES:
            own = {subject: severity for subject, severity in after.items() if subject[1] == queue}
            if not own or any(RANKS[now] < RANKS[before.get(subject, "notice")] for subject, now in own.items()):
                self.acknowledged.pop(queue, None)
        self.wait(polls * POLL_S)
        self.check_acknowledgments()
        self.check_lists()

    def check_acknowledgments(self) -> None:
        for queue, at_ms in self.acknowledged.items():
            [problem] = [
                one for one in self.list_problems("from=now") if one["name"] == queue and not one["resolved_at"]
            ]
            assert parse_ms(problem["acknowledged_at"]) == at_ms
            later = [one for one in self.received if one.subject[1] == queue and one.at_ms > at_ms]
            # A program gets each new symptom, but nothing twice.
            known = {(one.channel, one.alert) for one in self.received if one.at_ms <= at_ms}
            assert not [one for one in later if one.status == "firing" and (one.channel, one.alert) in known]

    def check_lists(self) -> None:
        statuses = ("unacknowledged", "acknowledged", "silenced", "suppressed")
        current = [one for status in statuses for one in self.list_problems(f"status={status}")]
        ended = self.list_problems("status=resolved")
        listed = [(one["key"], one["started_at"]) for one in (*current, *ended)]
        assert len(listed) == len(set(listed))
        assert {one["name"] for one in current} >= {queue for _, queue in self.list_faults()}
        assert {one.problem for one in self.received} <= {key for key, _ in listed}
        for problem in (*current, *ended):
            changes = [one for (_, queue), own in self.truth.items() if queue == problem["name"] for one in own]
            assert is_time_of(parse_ms(problem["started_at"]), changes, holds=True), problem
            assert not problem["resolved_at"] or is_time_of(parse_ms(problem["resolved_at"]), changes, holds=False)


def is_time_of(at_ms, transitions, *, holds) -> bool:
    return any(one.holds == holds and one.at_ms <= at_ms <= one.polled_ms for one in transitions)


def check_times_and_links(site) -> None:
    for one in site.received:
        history = site.truth[one.subject]
        assert is_time_of(one.fired_ms, history, holds=True), one
        page = "history?from=" if one.status == "resolved" else "problems?"
        own_page = f"https://warren.example.org/brokers/{site.broker.pk}/problems/{one.problem}"
        assert one.link == own_page or (one.objects > 1 and f"/{page}" in one.link), one
        if one.status == "resolved":
            lasting = [
                end
                for end, start in pairwise([*history, None])
                if end.is_edit or start is None or start.polled_ms - end.polled_ms >= GRACE_MS
            ]
            assert is_time_of(one.ended_ms, lasting, holds=False), f"resolved while true: {one}"
        else:
            silences = (period for queue, *period in site.silences.values() if queue == one.subject[1])
            assert not any(start_ms < one.at_ms < end_ms for start_ms, end_ms in silences), f"silenced: {one}"


def check_repeats(site) -> None:
    by_alert, starts = defaultdict(list), defaultdict(set)
    for one in site.received:
        by_alert[one.channel, one.alert].append(one)
        starts[one.channel, one.subject, one.fired_ms].add(one.alert)
    assert all(len(alerts) == 1 for alerts in starts.values()), "one fault was sent as two"
    for own in by_alert.values():
        assert own[0].status == "firing"
        for earlier, later in pairwise(own):
            assert earlier.status == "firing", f"sent after its resolution: {later}"
            ends = (end_ms for queue, _, end_ms in site.silences.values() if queue == later.subject[1])
            has_outlasted_silence = any(earlier.at_ms <= end_ms <= later.at_ms for end_ms in ends)
            is_worse = RANKS[later.severity] < RANKS[earlier.severity]
            assert later.status == "resolved" or is_worse or has_outlasted_silence, f"repeated: {later}"


def check_final_knowledge(site) -> None:
    faults = site.list_faults()
    last = {(one.channel, one.alert): one for one in site.received}.values()
    known = {(one.channel, one.subject): one.severity for one in last if one.status == "firing"}
    assert {subject for _, subject in known} <= faults.keys(), "never resolved"
    acknowledged = {one["name"] for one in site.list_problems("status=acknowledged")}
    for (title, queue), severity in faults.items():
        channel = site.owners.get(queue, "ops")
        # A rule's alert that comes at the same time stands in for what Warren detects.
        titles = {title, *(site.rules if title == DETECTED else ())}
        told = [known[channel, (one, queue)] for one in titles if (channel, (one, queue)) in known]
        assert queue in acknowledged or any(RANKS[one] <= RANKS[severity] for one in told), (title, queue, channel)


@settings(
    max_examples=scale_examples(100, quick=2),
    suppress_health_check=list(HealthCheck),
    deadline=None,
    # An example takes ten seconds.
    phases=[Phase.explicit, Phase.generate],
)
@example(
    [
        *FIRING,
        (("acknowledge", QUEUES[0], False), 1),
        (("save_rule", "Long", RULE | {"above": 6, "exclude": [QUEUES[1]]}, True), 2),
        (("set_status", "pay", 404), 1),
        (("set_owner", QUEUES[1], "pay"), 13),
        (("save_rule", "Long", RULE | {"severity": "critical"}, False), 2),
        (("set_queue", QUEUES[1], 0, 1), 1),
    ]
)
@given(history=histories)
def test_receivers_learn_the_truth_once(clock, receiver, history):
    example_scope = transaction.atomic()
    # The audit log refuses to run inside any other transaction than a test's.
    example_scope._from_testcase = True
    with example_scope:
        site = JudgedSite(clock, receiver)
        for action, polls in history:
            site.play(action, polls)
        site.statuses.clear()
        site.play(("end_silences",), 4)
        # Longer than a retry's delay and then a batch's.
        site.wait(1680, 120)
        check_times_and_links(site)
        check_repeats(site)
        check_final_knowledge(site)
        transaction.set_rollback(True)
