"""The fleet's figures: sums over what answers, nothing of what a person does not see."""

from __future__ import annotations

import datetime as dt
import time
import zoneinfo
from collections.abc import Mapping
from typing import Any

import numpy as np
import pytest

from brokers.collect.frame.events import reachability
from brokers.collect.models import BrokerEvent, PollState
from brokers.collect.pacing.reasons import incomplete_totals
from brokers.collect.state import Condition
from brokers.rabbitmq.dead_letter_problems import Code, Fault
from brokers.registry.details import NodeDetail, QueueDetail, VhostDetail
from brokers.registry.models import Broker
from brokers.series.metrics import Kind
from dashboard.accounts.audit import Actor, Via
from dashboard.accounts.models import Role
from dashboard.accounts.rights import rights_of
from dashboard.acting.newest_only import mark
from dashboard.lists.page import list_page
from dashboard.lists.queues.listing import QUEUES
from dashboard.queries.broker.page import broker_page
from dashboard.queries.figures.facts import facts_of
from dashboard.queries.overview.totals import churn, grows, peak, summed_spark, trend
from dashboard.queries.queue_page.strip import balance
from dashboard.queries.queue_page.visible_queue import find_queue
from tests.fleet.support import fleet
from tests.support.builders import Seen, append_snapshot, make_broker, make_user, seen_queue

pytestmark = pytest.mark.django_db
ZONE = zoneinfo.ZoneInfo("Europe/Berlin")


def now() -> int:
    return time.time_ns() // 1_000_000


def polled(name: str = "shop", *, at_ms: int | None = None, published: float = 0) -> Broker:
    """A broker with two vhosts, four queues and a node, polled twice so that it has rates."""
    broker = Broker.objects.filter(name=name).first() or make_broker(name)
    end = at_ms or now()
    for moment, counted in ((end - 10_000, 0.0), (end, published)):
        append_snapshot(
            broker,
            {
                Kind.NODE: [
                    Seen(
                        "",
                        "rabbit@one",
                        {"running": 1, "memory_used": 10, "memory_limit": 100, "disk_free": 100, "disk_limit": 10},
                        NodeDetail(rabbitmq_version="4.3.6", erlang_version="27"),
                    )
                ],
                Kind.VHOST: [
                    Seen("", "mine", {"queues": 2, "ready": 5, "unacked": 1, "published": counted}, VhostDetail()),
                    Seen("", "theirs", {"queues": 2, "ready": 70, "unacked": 2, "published": counted}, VhostDetail()),
                ],
                Kind.QUEUE: [
                    seen_queue("mine", "lonely", ready=5, consumers=0),
                    seen_queue("mine", "served", ready=0, consumers=1),
                    seen_queue("theirs", "secret-queue", ready=60, consumers=0),
                    seen_queue("theirs", "letters", detail=QueueDetail(dead_letters_of=("x",)), ready=10, consumers=0),
                ],
            },
            whole={"ready": 75, "unacked": 3, "queues": 4, "connections": 9, "published": 2 * counted},
            at_ms=moment,
        )
    return broker


def test_it_gives_the_whole_broker_to_those_who_see_it_whole() -> None:
    broker = polled(published=100)
    [facts] = facts_of(rights_of(make_user("v", (Role.VIEWER, broker))), now())
    assert (facts.condition, facts.version, facts.total("ready")) == (Condition.LIVE, "4.3.6", 75)
    assert facts.total("publish_rate") == pytest.approx(20)
    assert [group.vhost for group in facts.queues] == ["mine", "theirs"]
    assert [(group.vhost, group.letters) for group in facts.dead_letters] == [("theirs", 10)]


def test_it_counts_no_queue_as_unconsumed_in_which_messages_wait_for_their_time() -> None:
    broker = make_broker("shop")
    queues = [
        seen_queue("v", "orders.retry", detail=QueueDetail(waits=True), ready=5, consumers=0),
        seen_queue("w", "orders.retry", detail=QueueDetail(waits=True), ready=5, consumers=0),
        seen_queue("w", "orders", ready=7, consumers=0),
        seen_queue("w", "not-defined-yet", detail=QueueDetail(), ready=7, consumers=0),
    ]
    vhosts = [Seen("", name, {"queues": 1, "ready": 5}, VhostDetail()) for name in ("v", "w")]
    append_snapshot(broker, {Kind.VHOST: vhosts, Kind.QUEUE: queues}, at_ms=now())
    [facts] = facts_of(rights_of(make_user("v", Role.VIEWER)), now())
    assert [(group.vhost, group.queues, group.messages) for group in facts.queues] == [("w", 1, 7)]
    assert {vhost.name: vhost.unconsumed for vhost in facts.vhosts} == {"v": 0, "w": 1}


def full_queue(at_ms: int, arguments: Mapping[str, object] | None = None, **fields: Any) -> Broker:
    """A broker whose queue `short` is full, gets 9 messages a second and has no consumer."""
    broker = make_broker("shop")
    detail = QueueDetail(type="classic", arguments={"x-max-length": 100, **(arguments or {})}, **fields)
    for moment, counted in ((at_ms - 20_000, 0.0), (at_ms, 180.0)):
        queue = seen_queue("mine", "short", detail=detail, ready=100, unacked=0, consumers=0, published=counted)
        vhost = Seen("", "mine", {"ready": 100}, VhostDetail())
        append_snapshot(broker, {Kind.VHOST: [vhost], Kind.QUEUE: [queue]}, whole={"ready": 100}, at_ms=moment)
    return broker


@pytest.mark.parametrize(
    ("detail", "loses"),
    [
        ({"arguments": {"x-dead-letter-exchange": ""}}, False),  # the default exchange
        ({"arguments": {"x-dead-letter-exchange": "gone"}, "letter_faults": (Fault(Code.NO_EXCHANGE, "gone"),)}, True),
        ({"arguments": {"x-max-length": 104}}, True),
        ({"arguments": {"x-max-length": 400}}, False),
        ({"state": "crashed"}, None),
    ],
)
def test_it_tells_a_queue_that_loses_messages_from_others(detail: dict[str, Any], loses: bool | None) -> None:
    at_ms = now()
    full_queue(at_ms, **detail)
    said = [need.title for need in fleet(rights_of(make_user("v", Role.OPERATOR)), ZONE, at_ms).top_problems]
    if loses is None:
        assert said == ["Queue down"]
    else:
        assert any("losing" in one for one in said) == loses


def test_what_a_queue_had_room_for_is_not_lost() -> None:
    at_ms, broker = now(), make_broker("shop")
    detail = QueueDetail(type="classic", arguments={"x-max-length": 100})
    for moment, ready in ((at_ms - 20_000, 92), (at_ms, 97)):
        queue = seen_queue("mine", "short", detail=detail, ready=ready, unacked=0, consumers=0, published=float(ready))
        append_snapshot(broker, {Kind.QUEUE: [queue]}, whole={"ready": ready}, at_ms=moment)
    [need] = fleet(rights_of(make_user("v", Role.OPERATOR)), ZONE, at_ms).top_problems
    assert need.title.startswith("No consumers")


def test_a_full_queue_that_drops_messages_is_critical_until_somebody_says_that_it_is_meant_to() -> None:
    at_ms = now()
    broker = full_queue(at_ms)
    rights = rights_of(make_user("v", Role.OPERATOR))
    [need] = fleet(rights, ZONE, at_ms).top_problems
    assert (need.severity, need.object, need.title) == (
        "critical",
        "short",
        "Full and losing messages",
    )
    assert need.detail.startswith("Message loss: 9 messages/s. ")
    listed = list_page(QUEUES, rights, QUEUES.query(), ZONE, at_ms)
    assert listed is not None
    [state] = [cell for key, cell in listed.cells.items() if key.endswith(".state")]
    assert state.text == "Losing messages"

    mark(Actor(rights, Via.PAGE, "v"), broker, "mine", "short", newest_only=True)
    [need] = fleet(rights, ZONE, at_ms).top_problems
    assert (need.severity, need.title) == ("warning", "No consumers")
    mark(Actor(rights, Via.PAGE, "v"), broker, "mine", "short", newest_only=False)
    assert [need.severity for need in fleet(rights, ZONE, at_ms).top_problems] == ["critical"]


def test_a_full_queue_that_dead_letters_loses_nothing() -> None:
    at_ms = now()
    full_queue(at_ms, {"x-dead-letter-exchange": "dlx"})
    [need] = fleet(rights_of(make_user("v", Role.VIEWER)), ZONE, at_ms).top_problems
    assert need.severity == "warning"
    assert "is dead-lettering its oldest messages" in need.detail


def test_a_dead_letter_queue_that_grows_needs_somebody_and_leads_to_its_letters() -> None:
    at_ms, broker = now(), make_broker("shop")
    letters = QueueDetail(type="classic", dead_letters_of=("orders",))
    for minutes_ago, held in ((12, 5), (11, 9), (0, 30)):
        queues = [
            seen_queue("mine", "orders.dead", detail=letters, ready=held, unacked=0, consumers=0),
            seen_queue("mine", "old.dead", detail=letters, ready=70, unacked=0, consumers=0),
        ]
        vhost = Seen("", "mine", {"ready": 70 + held}, VhostDetail())
        tables = {Kind.VHOST: [vhost], Kind.QUEUE: queues}
        append_snapshot(broker, tables, whole={"ready": 70 + held}, at_ms=at_ms - minutes_ago * 60_000)
    [need] = fleet(rights_of(make_user("v", Role.VIEWER)), ZONE, at_ms).top_problems
    assert (need.severity, need.object, need.title) == (
        "warning",
        "orders.dead",
        "Dead-letter queue growing",
    )
    assert need.detail == "21 new messages in the last 11 min."
    assert need.url == f"/brokers/{broker.pk}/dead-letters/queue?vhost=mine&name=orders.dead"


def test_it_gives_sums_over_their_vhosts_to_people_limited_to_them() -> None:
    broker = polled(published=100)
    [facts] = facts_of(rights_of(make_user("v", (Role.VIEWER, broker, "mine"))), now())
    assert (facts.total("ready"), facts.total("queues"), facts.total("vhosts")) == (5, 2, 1)
    assert facts.total("publish_rate") == pytest.approx(10)
    assert np.isnan(facts.total("connections"))
    assert (facts.nodes, facts.erlang, facts.username, facts.dead_letters) == ((), "", "", ())
    assert [group.vhost for group in facts.queues] == ["mine"]
    assert facts.spark("ready")[1][-1] == 5
    assert np.isnan(facts.spark("connections")[1]).all()


def test_it_tells_nothing_of_a_host_to_people_limited_to_vhosts() -> None:
    broker = polled()
    PollState.objects.filter(broker=broker).update(
        failures=3, failing_since_ms=now(), error_sentence="Connection refused on 10.4.0.12:15672.", error_remedy="Go."
    )
    [facts] = facts_of(rights_of(make_user("v", (Role.VIEWER, broker, "mine"))), now())
    assert (facts.condition, facts.reason()) == (Condition.UNREACHABLE, "")


def test_it_shows_only_the_brokers_that_the_person_sees() -> None:
    seen, veiled = polled("seen"), polled("veiled")
    BrokerEvent.objects.create(broker=veiled, at_ms=now(), kind="back", severity="ok", sentence="veiled is back")
    made = fleet(rights_of(make_user("v", (Role.VIEWER, seen))), ZONE, now())
    assert [row.name for row in made.rows] == ["seen"]
    assert made.days == ()
    assert "veiled" not in str(made)


def test_it_tells_events_only_of_brokers_seen_whole() -> None:
    broker = polled()
    BrokerEvent.objects.create(broker=broker, at_ms=now(), kind="node_down", severity="critical", sentence="Node x.")
    limited = fleet(rights_of(make_user("a", (Role.VIEWER, broker, "mine"))), ZONE, now())
    whole = fleet(rights_of(make_user("b", Role.VIEWER)), ZONE, now())
    assert limited.days == ()
    assert [one.sentence for day in whole.days for one in day.happenings] == ["Node x."]
    assert "alarm" not in limited.cells["page.quiet"].text
    assert "secret-queue" not in str(limited.view())
    assert "theirs" not in str(limited.view())


def test_the_timeline_calls_a_renamed_broker_by_its_new_name() -> None:
    broker = polled("new")
    for kind, sentence in (
        ("unreachable", reachability("old", 1, 2, "It refused.", 0)[0].sentence),
        ("back", reachability("old", 2, 0, "", 7_000)[0].sentence),
        ("back", "old answers again after 9 s."),
    ):
        BrokerEvent.objects.create(broker=broker, at_ms=now(), kind=kind, severity="ok", sentence=sentence)
    made = fleet(rights_of(make_user("v", Role.VIEWER)), ZONE, now())
    rest = {one.sentence for day in made.days for one in day.happenings}
    assert rest == {
        "new is unreachable. It refused.",
        "new is reachable again after 7 s.",
        "new is reachable again after 9 s.",
    }


def test_it_says_how_many_queues_the_letters_are_in() -> None:
    polled()
    made = fleet(rights_of(make_user("v", Role.VIEWER)), ZONE, now())
    assert (made.cells["page.dead"].text, made.cells["page.dead.detail"].text) == ("10", "in 1 queue")


def test_it_claims_nothing_of_letters_and_nodes_that_it_does_not_know() -> None:
    broker = make_broker("new")
    made = fleet(rights_of(make_user("v", Role.VIEWER)), ZONE, now())
    assert made.cells["page.dead"].unknown
    assert made.cells["page.dead.detail"].text == ""
    assert made.cells[f"b.{broker.pk}.nodes"].unknown


def test_it_leaves_brokers_that_do_not_answer_out_of_the_sums_and_says_so() -> None:
    polled("one")
    silent = polled("two")
    PollState.objects.filter(broker=silent).update(failures=2, failing_since_ms=now())
    made = fleet(rights_of(make_user("v", Role.VIEWER)), ZONE, now())
    assert made.cells["page.ready"].text == "75"
    assert made.cells["page.ready.detail"].text == "without two"
    assert made.cells[f"b.{silent.pk}.ready"].unknown.startswith("two has been unreachable since")
    assert made.cells["page.answered"].text == "two is unreachable."
    assert made.top_problems[0].object == "two"


def test_it_shows_no_figures_as_those_of_now_after_polling_stopped() -> None:
    viewer = rights_of(make_user("v", Role.VIEWER))
    old = polled("old", at_ms=now() - 3 * 3_600_000)
    made = fleet(viewer, ZONE, now())
    assert made.cells["page.answered"].text == "old is overdue for a poll."
    assert made.cells["page.ready"].unknown
    assert made.rows[0].stale
    [need] = made.top_problems
    assert need.title == "No new data"
    assert "collector is stopped" in need.detail
    queue = find_queue(viewer, old.pk, "mine", "lonely", now())
    assert queue is not None
    assert queue.stale
    polled("fresh")
    assert fleet(viewer, ZONE, now()).cells["page.answered"].text == "old is overdue for a poll."


def test_it_names_the_broker_that_makes_a_sum_unknown() -> None:
    polled("one")
    new = make_broker("two")
    append_snapshot(new, {}, whole={"ready": 1}, at_ms=now())  # one poll gives no rates yet
    cells = fleet(rights_of(make_user("v", Role.VIEWER)), ZONE, now()).cells
    assert cells["page.ready"].text == "76"
    assert cells["page.publish"].unknown == "Waiting for data from two."


def test_incomplete_totals_name_the_node_only_to_users_who_see_the_whole_broker() -> None:
    broker = make_broker("shop")
    append_snapshot(broker, {Kind.VHOST: [Seen("", "mine", {"queues": 2})]}, whole={"queues": 2}, at_ms=now())
    PollState.objects.filter(broker=broker).update(unknown=incomplete_totals(1, ["rabbit@two"], []))
    for user, cause in (
        (make_user("v", Role.VIEWER), "1 queue is unavailable while rabbit@two is down"),
        (make_user("w", (Role.VIEWER, broker, "mine")), "some queues are unavailable"),
    ):
        page = broker_page(rights_of(user), broker.pk, ZONE, now())
        assert page is not None
        reasons = [cell.unknown for key, cell in page.cells.items() if key.endswith(".ready")]
        assert reasons == [f"Totals are incomplete: {cause}."] * 2  # the broker and its vhost


def test_it_says_which_silent_node_makes_the_totals_of_a_broker_unknown() -> None:
    broker = make_broker("shop")
    append_snapshot(broker, {}, whole={"queues": 3}, at_ms=now(), complete=False)
    said = "rabbit@two didn't respond, so cluster totals are incomplete."
    PollState.objects.filter(broker=broker).update(unknown={"broker.ready": said, "broker.published": said})
    viewer, key = rights_of(make_user("v", Role.VIEWER)), f"b.{broker.pk}"
    of_fleet, of_broker = fleet(viewer, ZONE, now()), broker_page(viewer, broker.pk, ZONE, now())
    assert of_broker is not None
    for cells, names in (
        (of_fleet.cells, ("page.ready", "page.publish", f"{key}.ready", f"{key}.publish")),
        (of_broker.cells, (f"{key}.ready", f"{key}.publish")),
    ):
        assert {cells[name].unknown for name in names} == {said}


def test_figures_of_a_broker_that_is_late_by_some_seconds_still_count() -> None:
    polled(at_ms=now() - 30_000)
    assert fleet(rights_of(make_user("v", Role.VIEWER)), ZONE, now()).cells["page.ready"].text == "75"


def test_it_says_how_entering_and_leaving_compare() -> None:
    assert balance(100, 100.4) == "Matches publish rate"
    assert balance(0.2, 0) == "0.2/s below publish rate"
    assert balance(100, 174).startswith("74")
    assert balance(100, 174).endswith("above publish rate")
    assert balance(float("nan"), 3) == ""
    assert churn(0.2, 0.15) == "12 opened, 9 closed per minute"


def test_it_says_whether_what_waits_grows_by_depths_and_not_by_rates() -> None:
    assert trend(1_204.4) == "backlog +1,204 per minute"
    assert trend(-34) == "backlog −34 per minute"
    assert trend(0.3) == "backlog steady"
    assert trend(float("nan")) == ""
    # Twelve a second are published once and acknowledged in five queues each; in a sixth they wait.
    end = now()
    broker = make_broker("fan-out")
    for seconds in range(90, -1, -10):
        done = 12 * (90 - seconds)
        append_snapshot(
            broker,
            {},
            whole={"ready": done, "unacked": 0, "published": 1_000 + done, "acknowledged": 1_000 + 5 * done},
            at_ms=end - seconds * 1_000,
        )
    [seen] = facts_of(rights_of(make_user("v", Role.VIEWER)), end)
    assert grows(seen) == pytest.approx(720, rel=0.02)
    shown = fleet(rights_of(make_user("w", Role.VIEWER)), dt.UTC, end)
    assert shown.cells["page.ack.detail"].text == "backlog +720 per minute"


def test_it_sums_an_hour_over_brokers_and_keeps_gaps() -> None:
    end = now() // 60_000 * 60_000
    first, second = make_broker("first"), make_broker("second")
    for broker, minutes in ((first, (5, 4, 3, 2, 1, 0)), (second, (3, 1, 0))):
        for minute in minutes:
            append_snapshot(broker, {}, whole={"ready": 1}, at_ms=end - minute * 60_000)
    times, values = summed_spark(facts_of(rights_of(make_user("v", Role.VIEWER)), now()), "ready")
    assert len(times) == 6
    np.testing.assert_equal(values, [1, 1, 2, np.nan, 2, 2])


@pytest.mark.parametrize(
    ("values", "current", "says"),
    [
        ([5, 900, 7], 7, "peak 900 at 08:01"),
        ([5, 600, 850], 901, "highest in 1 h"),
        ([0, 0], 0, "none in 1 h"),
        ([0, 0], 3, "highest in 1 h"),
        # What is now is not known: it is not said to be the highest.
        ([5, 9, 7], np.nan, "peak 9 at 08:01"),
        ([np.nan, np.nan], 3, ""),
    ],
)
def test_it_says_when_most_was_there(values: list[float], current: float, says: str) -> None:
    times = np.arange(len(values)) * 60_000 + int(dt.datetime(2027, 1, 15, 8, tzinfo=dt.UTC).timestamp() * 1000)
    assert peak(times, np.array(values, dtype=np.float64), current, dt.UTC) == says
