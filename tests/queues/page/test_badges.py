"""Badges show the worst condition first, and are never green while something is wrong."""

import itertools
import math
from unittest import mock

import numpy as np
import pytest

from brokers.alerts.models import Alert, AlertPhase, Rule
from brokers.messages.reading.queues.unacked import HOW_TO_FREE
from brokers.metrics.series.metrics import Kind
from brokers.registry.details import QueueDetail
from brokers.registry.models import BrokerObject
from dashboard.accounts.models import AuditEntry, AuditStep, Role
from dashboard.common.queues.badges import BadgeInputs, ConsumerPresence, classify_consumer_presence, select_badges
from dashboard.common.queues.state_names import STATE_BADGES, Badge, State
from dashboard.common.queues.verdicts import NO_VERDICT, QueueVerdict
from dashboard.queues.queries import status
from dashboard.queues.queries.read_consumers_and_bindings import FetchedQueueDetails
from tests.alerts.rows import make_webhook
from tests.support.builders import append_snapshot, make_broker, make_user, snapshot_queue
from tests.support.cases import all_cases
from tests.support.warren.notifying import queue_notifications
from tests.support.warren.pages import Page, read_html

BEHIND = QueueVerdict(State.PROBLEM, (STATE_BADGES[State.BEHIND],))
FILLING = QueueVerdict(State.PROBLEM, (Badge("critical", "Full in 5 min", "", "critical"),))


@all_cases(
    ("state", "concerns", "words"),
    [
        (State.OK, BadgeInputs(), ["Keeping up"]),
        (State.OK, BadgeInputs(is_behind=True, growth=-286), ["Catching up"]),
        (State.OK, BadgeInputs(is_behind=True, growth=0), ["Lagging"]),
        (State.OK, BadgeInputs(is_behind=True, growth=-286, stuck=1), ["1 consumer stuck", "Catching up"]),
        (State.OK, BadgeInputs(stuck=2, alert=3), ["Rule firing", "2 consumers stuck"]),
        (State.OK, BadgeInputs(is_behind=True, attendance=ConsumerPresence.UNATTENDED), ["Between runs"]),
        (State.OK, BadgeInputs(attendance=ConsumerPresence.POLLED), ["Polled"]),
        (State.BEHIND, BadgeInputs(attendance=ConsumerPresence.POLLED), ["Falling behind"]),
        (State.BEHIND, BadgeInputs(attendance=ConsumerPresence.UNATTENDED), ["No consumers"]),
        (State.STOPPED, BadgeInputs(verdict=BEHIND, attendance=ConsumerPresence.UNATTENDED), ["No consumers"]),
        (State.OK, BadgeInputs(verdict=BEHIND, attendance=ConsumerPresence.UNATTENDED), ["No consumers"]),
        (State.HOLDING, BadgeInputs(attendance=ConsumerPresence.UNATTENDED), ["Has dead letters"]),
        (State.STOPPED, BadgeInputs(verdict=FILLING), ["Full in 5 min", "No consumers"]),
        (State.DOWN, BadgeInputs(alert=3), ["Down", "Rule firing"]),
        (State.STALE, BadgeInputs(stuck=1), ["Stale"]),
    ],
)
def test_most_severe_badge_comes_first(state: State, concerns: BadgeInputs, words: list[str]) -> None:
    assert [badge.word for badge in select_badges(state, concerns)] == words


def test_no_green_badge_is_shown_next_to_a_problem() -> None:
    for state, verdict, stuck, alert in itertools.product(State, (NO_VERDICT, FILLING), (0, 1), range(4)):
        if verdict.badges or stuck or alert:
            badges = select_badges(state, BadgeInputs(verdict=verdict, stuck=stuck, alert=alert))
            assert badges
            assert "ok" not in {badge.tone for badge in badges}


@pytest.mark.django_db
@pytest.mark.parametrize("is_suppressed", [False, True])
def test_queue_with_a_firing_alert_is_listed_first(client, is_suppressed: bool) -> None:
    broker = make_broker()
    queues = [
        snapshot_queue(
            "shop",
            name,
            detail=QueueDetail(type="classic", node="rabbit@a"),
            ready=0,
            unacked=0,
            consumers=1,
            consumer_state=1,
        )
        for name in ("calm", "loud")
    ]
    append_snapshot(broker, {Kind.QUEUE: queues})
    slot = BrokerObject.objects.get(broker=broker, name="loud").slot
    rule = Rule.objects.create(
        name="Too few consumers", kind="queue", measure="consumers", below=2, changed_ms=1, severity="critical"
    )
    place = {"broker": broker, "kind": "queue", "slot": slot, "vhost": "shop", "object": "loud"}
    Alert.objects.create(rule=rule, severity="critical", state=AlertPhase.FIRING, began_ms=1, fired_ms=1, **place)
    if is_suppressed:
        down = Rule.objects.create(name="Node stopped", kind="node", measure="running", below=1, changed_ms=1)
        node = {"broker": broker, "kind": "node", "slot": 0, "object": "rabbit@a"}
        Alert.objects.create(rule=down, severity="critical", state=AlertPhase.FIRING, began_ms=1, fired_ms=1, **node)
        make_webhook(fallback=True)
        assert queue_notifications() == 1
    client.force_login(make_user("v", Role.VIEWER))

    page = read_html(client.get(f"/brokers/{broker.pk}/queue?vhost=shop&name=loud"))
    assert "Rule firing" in page
    assert ">Too few consumers</a>" in page
    assert ("Caused by “Node stopped”" in page) == is_suppressed
    assert "Keeping up" not in page

    listed = read_html(client.get(f"/brokers/{broker.pk}/queues")).partition("<tbody")[2]
    assert listed.index("name=loud") < listed.index("Rule firing") < listed.index("name=calm")
    assert "Keeping up" in listed.partition("name=calm")[2]


@all_cases(
    ("metrics", "is_stream", "expected"),
    [
        ({"deliver_rate": 0.2, "growth": 0}, False, ConsumerPresence.UNATTENDED),
        ({"deliver_rate": 5, "growth": -300}, False, ConsumerPresence.POLLED),
        ({"ack_rate": 5}, False, ConsumerPresence.POLLED),
        ({"consumers": math.nan}, False, ConsumerPresence.SUBSCRIBED),
        ({}, True, ConsumerPresence.SUBSCRIBED),
    ],
)
def test_peeking_is_not_mistaken_for_a_consumer(
    metrics: dict[str, float], is_stream: bool, expected: ConsumerPresence
) -> None:
    known = {"ready": 2, "consumers": 0, **metrics}
    assert (
        classify_consumer_presence(lambda name: np.array([known.get(name, math.nan)]), np.array([is_stream]))[0]
        == expected
    )


@pytest.mark.django_db
@pytest.mark.parametrize("ready", [0, 2])
def test_queue_without_consumers_is_never_shown_as_keeping_up(client, ready: int) -> None:
    broker = make_broker()
    queue = snapshot_queue("shop", "work", ready=ready, unacked=0, consumers=0, consumer_state=1)
    append_snapshot(broker, {Kind.QUEUE: [queue]}, cadence_ms=600_000)
    client.force_login(make_user("v", Role.VIEWER))

    page = client.get(f"/brokers/{broker.pk}/queue?vhost=shop&name=work").text
    listed = client.get(f"/brokers/{broker.pk}/queues").text.partition("<tbody")[2]
    word = "Between runs" if ready else "No consumers"
    assert f"<b>{word}</b>" in page
    assert word in listed
    assert "Keeping up" not in page + listed


@pytest.mark.django_db
@pytest.mark.parametrize("count", [1, 3])
def test_several_stuck_consumers_are_shown_as_one_badge(client, count: int) -> None:
    broker = make_broker()
    queue = snapshot_queue("shop", "work", ready=35, unacked=5, consumers=count, consumer_state=4)
    append_snapshot(broker, {Kind.QUEUE: [queue]}, cadence_ms=600_000)
    client.force_login(make_user("v", Role.VIEWER))
    consumer = mock.Mock(handle="h", says="has 5 unacked messages and is not acking.")
    consumer.name = "mailer"

    with mock.patch.object(status, "list_stuck_consumers", return_value=(consumer,) * count):
        shown = client.get(f"/brokers/{broker.pk}/queue?vhost=shop&name=work").context["page"].status

    title = "1 consumer stuck" if count == 1 else "3 consumers stuck"
    assert [(badge.word, badge.tone) for badge in shown.badges] == [(title, "critical")]
    assert [(line.title, line.handle) for line in shown.lines] == [(title, "h" if count == 1 else "")]


@pytest.mark.django_db
def test_messages_of_a_canceled_consumer_are_shown_as_stuck(client) -> None:
    broker = make_broker()
    queue = snapshot_queue("shop", "work", ready=0, unacked=839, consumers=1, consumer_state=4)
    append_snapshot(broker, {Kind.QUEUE: [queue]}, cadence_ms=600_000)
    client.force_login(make_user("v", Role.VIEWER))

    with mock.patch.object(status, "get_cached_queue_details", return_value=FetchedQueueDetails(consumers=())):
        page = Page.open(client, f"/brokers/{broker.pk}/queue", vhost="shop", name="work").text

    assert f"839 unacked messages for a consumer that is no longer subscribed. {HOW_TO_FREE}" in page
    assert "is not acking" not in page


def record_audit_step(broker, action: str) -> int:
    """Record a finished step on the queue `work`, and return its time."""
    entry = AuditEntry.objects.create(broker=broker, action=action, vhost="shop", outcome="done")
    step = AuditStep.objects.create(entry=entry, position=0, subject="work", state=AuditStep.State.DONE)
    return round(step.created_at.timestamp() * 1000)


@pytest.mark.django_db
def test_outdated_message_count_is_hidden_after_a_purge(client) -> None:
    broker = make_broker()
    purged_ms = record_audit_step(broker, "queue.purge")
    client.force_login(make_user("v", Role.VIEWER))

    def page_after_poll(ready: int, at_ms: int) -> str:
        queue = snapshot_queue("shop", "work", ready=ready, unacked=0, consumers=0, consumer_state=5)
        append_snapshot(broker, {Kind.QUEUE: [queue]}, at_ms=at_ms, cadence_ms=600_000)
        return client.get(f"/brokers/{broker.pk}/queue?vhost=shop&name=work").text

    page = page_after_poll(2, purged_ms - 1000)
    assert "<b>Waiting for data</b>" in page
    assert "2 messages waiting" not in page
    assert "3 messages waiting" in page_after_poll(3, purged_ms + 6000)


@pytest.mark.django_db
@pytest.mark.parametrize("is_undone", [False, True])
def test_deleted_queue_is_listed_as_deleted(client, is_undone: bool) -> None:
    broker = make_broker()
    append_snapshot(broker, {Kind.QUEUE: [snapshot_queue("shop", "work", published=1)]}, cadence_ms=600_000)
    record_audit_step(broker, "queue.delete")
    if is_undone:
        record_audit_step(broker, "queue.delete.undo")
    client.force_login(make_user("v", Role.VIEWER))

    listed = client.get(f"/brokers/{broker.pk}/queues").text.partition("<tbody")[2]
    assert ("Deleted" in listed) != is_undone
