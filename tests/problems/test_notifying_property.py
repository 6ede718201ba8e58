"""Suppression and grouping never leave a recipient of a critical problem uninformed."""

from collections import defaultdict

import pytest
from django.db import transaction
from hypothesis import HealthCheck, example, given, settings
from hypothesis import strategies as st

from brokers.alerts.models import Channel
from brokers.core.by_broker import clear_broker_caches
from brokers.findings.faults import STOPPED_SUFFIX, ProblemIdentity
from brokers.findings.silences.periods import create_silence
from brokers.registry.selection import NameSelection
from tests.alerts.rows import make_rule, make_webhook
from tests.problems.cluster import QUEUES, Cluster, create_teams
from tests.support.examples import scale_examples

pytestmark = [pytest.mark.gate, pytest.mark.timeout(1200)]

RULES = {
    "Node down": {"kind": "node", "measure": "running", "below": 1},
    "Memory alarm": {"kind": "node", "measure": "memory_alarm", "above": 0},
    "Queue loses messages": {"measure": "losing_messages", "above": 0},
    "Consumers stalled": {"measure": "consumer_state", "states": ["stalled"]},
    "Long queue": {"measure": "ready", "above": 10},
}
CHANNELS = ("ops", "pay", "ship")
FAULTS = st.fixed_dictionaries(
    {name: st.sampled_from(["losing", "stalled", "stopped", "slow", "ok"]) for name in QUEUES}
    | {name: st.sampled_from(["down", "alarm", "high", "ok"]) for name in "ab"}
)


def get_owner(queue: str) -> str:
    return queue[:-2] if queue[:-2] in CHANNELS else "ops"


def list_recipients(problem) -> set[str]:
    """The routing that the manual describes, for the critical evidence of a problem."""
    name, is_node = problem.fault.name, problem.fault.kind == "node"
    channels = set()
    if problem.finding and problem.finding.severity == "critical":
        channels |= set(CHANNELS) if is_node else {get_owner(name)}
    for alert in problem.alerts:
        if alert.state == "firing" and alert.severity == "critical":
            channels |= set(alert.rule.notify or ["ops" if is_node else get_owner(name)])
    is_owned = any(
        one.rule.notify_owners and one.state == "firing" and one.severity == "critical" for one in problem.alerts
    )
    if get_owner(name) == "pay" and (is_owned or (problem.finding and problem.finding.severity == "critical")):
        channels.add("manager")  # by escalation
    return channels


def list_acceptable_keys(problem, problems) -> set[str]:
    """The problem itself and, unless messages are being lost, what can cause it."""
    name, accepted = problem.fault.name, {problem.fault.key}
    if problem.fault.kind == "queue" and problem.fault.code != "losing_messages":
        for other in problems:
            is_own_node = other.fault.code == "node_down" and other.fault.name == f"rabbit@{name[-1]}"
            blocks_acks = other.fault.code == "memory" and problem.failed_health_check == "stalled"
            if is_own_node or blocks_acks or (other.fault.name == name and problem.fault.code == "backlog"):
                accepted.add(other.fault.key)
    return accepted


@pytest.mark.django_db
@settings(max_examples=scale_examples(60, quick=3), suppress_health_check=list(HealthCheck), deadline=None)
@example(
    [({"a": "down"}, 180), ({"a": "down", "pay.b": "losing", "pay.a": "stopped"}, 0)],
    {"Node down": (["ops"], "critical")},
    {"rabbit@b"},
    "pay",
)
@example([({"a": "down", "pay.a": "stopped"}, 0)], {"Long queue": (["ship"], "critical")}, {"rabbit@a"}, "")
@example([({"pay.a": "losing"}, 180), ({"pay.a": "slow"}, 0)], {}, set(), "")
@example([({"b": "down"}, 180), ({"pay.b": "slow"}, 0)], {}, set(), "")
@given(
    phases=st.lists(st.tuples(FAULTS, st.sampled_from([0, 60, 180])), min_size=1, max_size=3),
    rules=st.dictionaries(
        st.sampled_from(list(RULES)),
        st.tuples(st.lists(st.sampled_from(CHANNELS), max_size=1), st.sampled_from(["critical", "warning"])),
    ),
    silenced=st.sets(st.sampled_from([*QUEUES, "rabbit@a", "rabbit@b"]), max_size=2),
    failing=st.sampled_from(["", *CHANNELS]),
)
def test_each_recipient_of_a_critical_problem_gets_it_or_its_cause(clock, phases, rules, silenced, failing):
    with transaction.atomic():
        create_teams(escalate_to=[make_webhook("manager", fallback=False).name], escalate_after_ms=60_000)
        Channel.objects.exclude(name="ship").update(kind="slack")
        cluster, known, names, undelivered = Cluster(clock), defaultdict(set), {}, defaultdict(set)
        ever_sent = defaultdict(set)
        clear_broker_caches(cluster.broker.pk)
        for name, (notify, severity) in rules.items():
            make_rule(
                name, notify=notify, notify_owners=not notify, severity=severity, changed_ms=clock.now_ms, **RULES[name]
            )
        for name in silenced:
            create_silence(
                reason="Known",
                ends_ms=clock.now_ms + 3_600_000,
                by_whom="ada",
                selection=NameSelection.from_fields(name),
            )
        eased = set()
        # The last faults outlast every delay: recovery, a cause that has just ended, and batching.
        for faults, seconds in [*phases, (phases[-1][0], 600)]:
            cluster.faults, cluster.failing_channel = faults, failing if seconds < 600 else ""
            # A problem that has eased is still open, and is news again if it becomes critical.
            eased |= {one.fault.key for one in cluster.problems.all if one.severity != "critical"}
            for channel, messages in cluster.run(seconds, 60).items():
                for message in messages:
                    reported = {
                        (one.problem, max(one.alert, 0), one.severity or message.severity, message.rule)
                        for one in message.objects
                    }
                    repeated = {(key, severity) for key, _, severity, _ in reported & known[channel]}
                    assert message.is_resolved or repeated <= {(key, "critical") for key in eased}, "sent twice"
                    names |= {one.problem: one.name for one in message.objects}
                    ever_sent[channel] |= {one.problem for one in message.objects if not message.is_resolved}
                    assert not silenced & {one.name for one in message.objects}
                    if channel == cluster.failing_channel and not message.is_resolved:
                        undelivered[channel] |= {one.problem for one in message.objects}
                        continue
                    known[channel] = known[channel] - reported if message.is_resolved else known[channel] | reported
        for problem in cluster.problems.all:
            fault = problem.fault
            if fault.name in silenced:
                continue
            if fault.code.endswith(STOPPED_SUFFIX):
                # A loss stays listed after its channels were told that it has ended.
                loss = ProblemIdentity(fault.broker_id, fault.kind, fault.vhost, fault.name, "losing_messages")
                assert loss.key in ever_sent[get_owner(fault.name)], fault
                continue
            for channel in list_recipients(problem):
                told = {key for key, _, severity, _ in known[channel] if severity == "critical"}
                # A delivery that failed counts for its own problem, but never as the cause of another.
                told |= undelivered[channel] & {problem.fault.key}
                assert told & list_acceptable_keys(problem, cluster.problems.all), (channel, problem.fault)
        # Whatever a channel still takes for critical is open, or replaced by a critical problem or a queue's symptom.
        unhealthy = {
            one.fault.name
            for one in cluster.problems.all
            if one.severity == "critical" or (one.finding and one.fault.is_queue_condition)
        }
        unresolved = {key for own in known.values() for key, _, severity, _ in own if severity == "critical"}
        assert {names[key] for key in unresolved - {one.fault.key for one in cluster.problems.all}} <= unhealthy
        transaction.set_rollback(True)
