"""What needs a person: the right sentences, worst first, and never a word of what the person does not see."""

from __future__ import annotations

import shlex

import pytest
from hypothesis import given
from hypothesis import strategies as st

from brokers.collect.asking.capability_cache import plugin_off
from brokers.collect.state import Condition
from brokers.health.analysis import VhostFigures
from brokers.health.nodes import NodeFigures
from brokers.health.problem import Severity
from brokers.health.queues import QueueGroup
from brokers.lag.consumer_evidence import QueueSigns
from brokers.lag.state import ConsumerState
from brokers.rabbitmq.errors import grant_command
from brokers.registry.unreachable_address import UnreachableAddress
from dashboard.queries.attention.broker import problem_notices, worst_first
from dashboard.queries.figures.cell_keys import vhost_key
from dashboard.queries.figures.facts import BrokerFacts
from dashboard.queries.problems.summary import all_clear
from dashboard.queries.queues.evidence import evidence

GIB = 1024**3
HOSTILE = "<script>alert(1)</script>'\"/%\u202e\n"


def node(**figures: object) -> NodeFigures:
    """A healthy node, save for what is given."""
    healthy: dict[str, object] = {
        "slot": 0,
        "name": "rabbit@rabbit-1",
        "running": 1.0,
        "memory_used": 1.0 * GIB,
        "memory_limit": 6.0 * GIB,
        "disk_free": 30.0 * GIB,
        "disk_limit": 2.0 * GIB,
        "fd_used": 100.0,
        "fd_limit": 1000.0,
        "processes_used": 400.0,
        "processes_limit": 1_000_000.0,
        "memory_alarm": 0.0,
        "disk_alarm": 0.0,
    }
    return NodeFigures(**{**healthy, **figures})  # type: ignore[arg-type]


def broker(**facts: object) -> BrokerFacts:
    """A quiet live broker, save for what is given."""
    quiet: dict[str, object] = {
        "id": 3,
        "name": "shop",
        "condition": Condition.LIVE,
        "at_ms": 1_000_000,
        "nodes": (node(),),
    }
    return BrokerFacts(**{**quiet, **facts})  # type: ignore[arg-type]


def keys(facts: BrokerFacts) -> list[str]:
    return [need.key for need in problem_notices(facts)]


def test_healthy_broker_has_no_problems() -> None:
    assert problem_notices(broker()) == []


@pytest.mark.parametrize(
    ("all_facts", "said"),
    [
        ([broker()], "All nodes are running, with no alarms."),
        ([broker(), broker(sees_all_vhosts=False, nodes=())], "This covers the vhosts that you can see."),
        ([broker(), broker(name="mail", condition=Condition.PAUSED)], "mail is paused."),
        ([broker(nodes=(node(memory_alarm=float("nan")),))], "Some nodes are not reporting their state or alarms."),
        ([broker(nodes=())], "Some nodes are not reporting their state or alarms."),
        ([broker(condition=Condition.NEW, nodes=(), at_ms=None)], "shop is being polled for the first time."),
    ],
)
def test_all_clear_claims_only_what_is_known_and_visible(all_facts: list[BrokerFacts], said: str) -> None:
    assert all_clear(all_facts) == said


def test_it_says_that_a_broker_does_not_answer_since_when_and_what_to_do() -> None:
    [need] = problem_notices(
        broker(
            condition=Condition.UNREACHABLE,
            failing_since_ms=900_000,
            failures=4,
            reason_sentence="Connection refused on 10.4.0.12:15672.",
            remedy="Start the broker or correct the address.",
        )
    )
    assert need.severity is Severity.CRITICAL
    assert need.since_ms == 900_000
    assert "Connection refused on 10.4.0.12:15672." in need.detail
    assert "correct the address" in need.detail


def test_it_does_not_judge_figures_that_a_silent_broker_told_before() -> None:
    facts = broker(condition=Condition.UNREACHABLE, nodes=(node(memory_alarm=1.0, running=0.0),), failures=3)
    assert keys(facts) == ["3.silent"]


def test_it_says_nothing_of_a_paused_broker() -> None:
    assert problem_notices(broker(condition=Condition.PAUSED, nodes=(node(disk_alarm=1.0),))) == []


@pytest.mark.parametrize(
    ("figures", "key", "severity"),
    [
        ({"memory_alarm": 1.0}, "3.node.0.memory", Severity.CRITICAL),
        ({"disk_alarm": 1.0}, "3.node.0.disk", Severity.CRITICAL),
        ({"running": 0.0}, "3.node.0.down", Severity.CRITICAL),
        ({"partitions": ("rabbit@rabbit-2",)}, "3.partition", Severity.CRITICAL),
        ({"memory_used": 5.0 * GIB}, "3.node.0.memory", Severity.WARNING),
        ({"disk_free": 2.5 * GIB}, "3.node.0.disk", Severity.WARNING),
        ({"fd_used": 850.0}, "3.node.0.fd", Severity.WARNING),
        ({"fd_used": 990.0}, "3.node.0.fd", Severity.CRITICAL),
        ({"processes_used": 960_000.0}, "3.node.0.processes", Severity.CRITICAL),
    ],
)
def test_it_sees_each_trouble_of_a_node(figures: dict[str, object], key: str, severity: Severity) -> None:
    [need] = problem_notices(broker(nodes=(node(**figures),)))
    assert (need.key, need.severity) == (key, severity)
    assert need.detail.endswith(".")


def test_it_takes_unknown_figures_for_unknown_not_for_trouble() -> None:
    assert problem_notices(broker(nodes=(NodeFigures(slot=0, name="rabbit@rabbit-1"),))) == []


def test_it_knows_when_an_alarm_began() -> None:
    facts = broker(nodes=(node(memory_alarm=1.0),), begun={("memory_alarm", "rabbit@rabbit-1"): 777})
    assert problem_notices(facts)[0].since_ms == 777


def test_it_groups_queues_without_a_consumer_by_vhost() -> None:
    state = ConsumerState.STOPPED
    group = QueueGroup(state, "tenant-birch", 4, 12, 1204.0, "mail.out", 400.0, hour_ago=60.0, hour_span_s=3600)
    [need] = problem_notices(broker(queues=(group,)))
    assert (need.title, need.subject) == ("No consumers", "12 queues")
    assert need.detail.startswith("1,204 messages waiting (+1,144 in the last 1 h). Largest: ")
    assert "mail.out" in need.detail
    assert need.vhost == "tenant-birch"


def test_it_names_a_single_queue_without_a_consumer() -> None:
    [need] = problem_notices(broker(queues=(QueueGroup(ConsumerState.STOPPED, "/", 0, 1, 1.0, HOSTILE, 1.0),)))
    assert need.subject == HOSTILE
    assert need.detail == "1 message waiting."


def test_it_gives_the_command_that_opens_a_vhost() -> None:
    facts = broker(username="warren", vhosts=(VhostFigures(0, HOSTILE, readable=False),))
    [need] = problem_notices(facts)
    assert need.command == grant_command(HOSTILE, "warren")


def test_it_gives_no_command_and_no_user_to_a_person_limited_to_vhosts() -> None:
    facts = broker(
        sees_all_vhosts=False, nodes=(), username="warren", vhosts=(VhostFigures(0, "mine", readable=False),)
    )
    [need] = problem_notices(facts)
    assert need.command == ""
    assert "warren" not in (need.detail + need.title)


# Line ends and the like are written as bash reads them ($'…'), which shlex does not.
WRITTEN = st.text(st.characters(exclude_categories=("Cc", "Cs"), exclude_characters="\u2028\u2029"), min_size=1)


@given(WRITTEN, WRITTEN)
def test_it_quotes_every_name_for_the_shell(vhost: str, user: str) -> None:
    assert shlex.split(grant_command(vhost, user))[3:] == [vhost, user, "", "", ""]


figures = st.one_of(st.just(float("nan")), st.floats(0, 2**50))


@given(
    st.lists(
        st.builds(
            NodeFigures,
            slot=st.integers(0, 5),
            name=st.text(min_size=1),
            running=st.sampled_from([0.0, 1.0, float("nan")]),
            memory_used=figures,
            memory_limit=figures,
            disk_free=figures,
            disk_limit=figures,
            fd_used=figures,
            fd_limit=figures,
            processes_used=figures,
            processes_limit=figures,
            memory_alarm=st.sampled_from([0.0, 1.0, float("nan")]),
            disk_alarm=st.sampled_from([0.0, 1.0, float("nan")]),
            partitions=st.lists(st.text(), max_size=2).map(tuple),
        ),
        max_size=4,
        unique_by=lambda made: made.slot,
    ),
    st.sampled_from(list(Condition)),
    st.integers(0, 3),
)
def test_it_orders_anything_worst_first_and_names_each_thing_once(
    nodes: list[NodeFigures], condition: Condition, failures: int
) -> None:
    found = problem_notices(broker(nodes=tuple(nodes), condition=condition, failures=failures))
    ranks = ["critical", "warning", "unknown", "notice"]
    assert [ranks.index(need.severity) for need in found] == sorted(ranks.index(need.severity) for need in found)
    assert len({need.key for need in found}) == len(found)
    assert worst_first(reversed(found)) == found
    assert all(need.subject and need.title and "nan" not in need.detail for need in found)


def test_it_names_queues_whose_consumers_do_not_keep_up_with_what_was_seen() -> None:
    seen = QueueSigns(ready=12, unacked=5, consumers=1, prefetch=5)
    one = QueueGroup(ConsumerState.STALLED, "shop", 3, 1, 17, "orders", 17, seen)
    behind = QueueSigns(ready=880, unacked=20, growth=60)
    several = QueueGroup(ConsumerState.FALLING_BEHIND, "shop", 3, 4, 1200, "mail", 900, behind)
    found = problem_notices(broker(queues=(several, one)))
    assert [(need.title, need.subject, need.url) for need in found] == [
        ("Stalled", "orders", "/brokers/3/queue?vhost=shop&name=orders"),
        ("Falling behind", "4 queues", "/brokers/3/queues?vhost=shop&state=behind"),
    ]
    assert found[0].detail == evidence(ConsumerState.STALLED, seen)
    assert found[1].detail == f"Largest: mail. {evidence(ConsumerState.FALLING_BEHIND, behind)}"


def test_a_queue_that_is_down_is_critical_and_told_below_a_node_that_is() -> None:
    one = QueueGroup(None, "shop", 3, 1, 0, "orders", 0, broken=True)
    (found,) = problem_notices(broker(queues=(one,)))
    assert (found.severity, found.subject, found.title) == (Severity.CRITICAL, "orders", "Queue down")
    assert keys(broker(queues=(one,), nodes=(node(running=0.0),))) == ["3.node.0.down", f"3.down.{vhost_key(3, 3)}"]


def test_who_sees_no_nodes_hears_that_publishers_are_blocked() -> None:
    (found,) = problem_notices(broker(sees_all_vhosts=False, blocked=True))
    assert (found.severity, found.title) == (Severity.CRITICAL, "Publishers blocked")


AWAY = UnreachableAddress(
    5000, "rabbit-1:15672 refuses connections.", "rabbit@rabbit-1", "http://rabbit-2:15672", "rabbit@rabbit-2"
)


def test_it_says_that_the_entered_address_does_not_answer_and_who_is_asked() -> None:
    facts = broker(away=AWAY)
    (found,) = problem_notices(facts)
    assert (found.severity, found.since_ms) == (Severity.CRITICAL, 5000)
    assert found.title == "Management URL unreachable"
    assert found.detail.endswith("Warren is using rabbit@rabbit-2 at rabbit-2:15672 as a fallback.")
    # A node that is down is one thing, and not two.
    assert keys(broker(away=AWAY, nodes=(node(running=0.0),))) == ["3.node.0.down"]


def test_it_says_how_to_switch_a_plugin_on() -> None:
    (found,) = problem_notices(broker(prometheus_missing=f"{plugin_off('rabbit@rabbit-1')}."))
    assert (found.severity, found.command) == (Severity.NOTICE, "rabbitmq-plugins enable rabbitmq_prometheus")
    assert found.detail.endswith("disabled on rabbit@rabbit-1. To enable it, run:")
