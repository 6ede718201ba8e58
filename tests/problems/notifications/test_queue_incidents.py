"""A failing queue notifies once, and unrelated problems notify separately."""

from collections import defaultdict
from urllib.parse import urlsplit

import pytest
from msgspec.structs import replace

from brokers.core.severity import Severity
from brokers.findings.silences.periods import create_silence
from brokers.notifications.due_check import has_pending_notifications
from brokers.problems.links import get_problem_url
from brokers.registry.selection import NameSelection
from dashboard.accounts.rights import Role
from tests.alerts.rows import make_rule, make_webhook
from tests.problems.notifications.scene import DEAD_LETTERS, FAILING, LOSS, build_finding, make_chat
from tests.support.builders import make_user
from tests.support.warren.pages import Page, signed_in

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def _chat(db):
    make_chat()


def list_titles(scene, seconds=180):
    return scene.run_for_titles(seconds, 60).get("chat", [])


def post(scene, finding, action, **data):
    url = get_problem_url(finding.get_identity(scene.broker.pk))
    assert signed_in(make_user("ada", Role.ADMINISTRATOR)).post(f"{url}/{action}", data).status_code == 302


def test_acknowledgment_hides_neither_new_nor_greater_loss(scene):
    scene.report(LOSS)
    assert list_titles(scene) == ["Critical: Losing messages (pay.a on shop)"]
    post(scene, LOSS, "acknowledge")
    assert list_titles(scene, 60) == []
    other = replace(LOSS, code="overflowing", title="Full")
    scene.report(LOSS, other)
    assert list_titles(scene) == ["Critical: Full (pay.a on shop)"]
    scene.report(replace(LOSS, level=500.0), other)
    assert list_titles(scene) == ["Still firing: Losing messages (pay.a on shop)"]


@pytest.mark.parametrize("age_ms", [0, 600_000])
def test_webhook_gets_the_symptoms_that_join_an_acknowledged_incident(scene, clock, age_ms):
    make_webhook("program", fallback=True)
    scene.report(FAILING)
    scene.run(180, 60)
    post(scene, FAILING, "acknowledge")
    scene.report(FAILING, replace(DEAD_LETTERS, since_ms=clock.now_ms - age_ms))
    scene.values["unacked"] = 500
    make_rule("Unacked", measure="unacked", above=100, for_ms=0)
    received = scene.run(360, 60)
    assert received.keys() == {"program"}
    assert sorted(one.rule for one in received["program"]) == ["Dead letters growing", "Unacked"]


@pytest.mark.parametrize("measure", ["ready", "unacked"])
@pytest.mark.parametrize("acknowledged_after_s", [60, 180])
def test_later_rule_notifies_its_own_channel_once_after_an_acknowledgment(scene, clock, measure, acknowledged_after_s):
    make_chat("own", fallback=False, problems=False)
    make_rule("Long", measure=measure, above=100, notify=["chat", "own"])
    scene.faults["pay.a"] = "stopped"
    scene.run(acknowledged_after_s, 60)
    post(scene, build_finding("no_consumer", "No consumers"), "acknowledge")
    scene.run(30)
    scene.values[measure] = 500
    assert scene.run_for_titles(240, 60) == {"own": ["Warning: Long (pay.a on shop)"]}
    clock.advance(5 * 3600)
    assert scene.run(60) == {}


def test_alert_that_reopens_an_acknowledged_incident_notifies_again(scene):
    make_rule("Long", measure="ready", above=100, for_ms=0, severity="critical", notify=["chat"])
    scene.report(FAILING)
    assert len(list_titles(scene)) == 1
    scene.values["ready"] = 500
    assert list_titles(scene, 120) == ["Critical: Long (pay.a on shop)"]
    post(scene, build_finding("no_consumer", "No consumers"), "acknowledge")
    scene.run(30)
    scene.values["ready"] = 0
    # The alert doesn't wait for the other symptom.
    assert [one.status for one in scene.run(300, 60)["chat"]] == ["resolved"]
    scene.values["ready"] = 500
    assert list_titles(scene, 360) == ["Critical: Long (pay.a on shop)"]


def test_single_failure_group_links_users_to_the_incident(scene):
    make_webhook("program", fallback=True)
    group = replace(DEAD_LETTERS, code="failure.1", queues=(("/", "pay.a"),), links=(("Group", "/group"),), delay_ms=0)
    scene.report(group)
    received = scene.run(30)
    assert received["chat"][0].link.endswith(get_problem_url(group.get_identity(scene.broker.pk)))
    assert received["program"][0].link.endswith("/group")


def test_first_loss_is_worse_but_a_second_report_of_it_is_not(scene):
    failing = replace(FAILING, severity=Severity.CRITICAL)
    scene.report(failing)
    assert len(list_titles(scene)) == 1
    scene.report(failing, LOSS)
    assert list_titles(scene) == ["Critical: Losing messages (pay.a on shop)"]
    scene.report(failing, LOSS, replace(LOSS, code="misrouted", title="Missing dead-letter exchange"))
    assert list_titles(scene) == []


def test_queue_that_fills_and_overflows_notifies_about_the_loss_and_ends_once(scene):
    make_webhook("program", fallback=True)
    scene.report(build_finding("filling", "Filling up", severity=Severity.CRITICAL))
    assert list_titles(scene, 120) == ["Critical: Filling up (pay.a on shop)"]
    scene.report(LOSS)
    assert list_titles(scene, 600) == ["Critical: Losing messages (pay.a on shop)"]
    scene.report()
    received = scene.run(180, 60)
    assert [one.lines[:-2] for one in received["chat"]] == [("pay.a on shop: resolved after 12 min",)]
    assert {(one.title, one.objects[0].ending) for one in received["program"]} == {
        ("Ended: Filling up (pay.a on shop)", "Turned into “Losing messages”."),
        ("Resolved: Losing messages (pay.a on shop)", ""),
    }


def test_lasting_symptom_hides_neither_the_recovery_nor_the_next_failure(scene):
    scene.report(FAILING, DEAD_LETTERS)
    assert list_titles(scene) == ["Warning: Failing (pay.a on shop)"]
    scene.report(DEAD_LETTERS)
    [partial] = scene.run(2400, 600)["chat"]
    assert partial.title == "Partly resolved: Failing (pay.a on shop)"
    assert "Still open: Dead letters growing." in partial.lines
    assert partial.incidents == ()
    scene.report(FAILING, DEAD_LETTERS)
    assert list_titles(scene) == ["Warning: Failing (pay.a on shop)"]


def test_consumers_that_leave_a_failing_queue_are_news(scene):
    scene.report(FAILING)
    list_titles(scene)
    scene.faults["pay.a"] = "stopped"
    assert list_titles(scene) == ["Warning: No consumers (pay.a on shop)"]


def test_rule_keeps_its_own_channel_and_its_deletion_keeps_the_incident(scene):
    own = make_webhook("own", problems=False)
    rule = make_rule("Long", measure="ready", above=10, notify=["chat", own.name], note="Call Ada.")
    scene.values = {"ready": 50.0}
    scene.report(FAILING)
    received = scene.run(180, 60)
    assert [one.rule for one in received["own"]] == ["Long"]
    [message] = received["chat"]
    assert (message.count, message.note) == (2, "Call Ada.")
    rule.delete()
    [ended] = scene.run(60, 60)["chat"]
    assert (ended.title, ended.incidents) == ("Ended: Long (pay.a on shop)", ())


def test_operators_rule_does_not_replace_a_detected_problem(scene):
    make_rule("Mine", measure="ready", above=10, notify=["chat"], self_service=True)
    scene.values = {"ready": 50.0}
    assert list_titles(scene) == ["Warning: Mine (pay.a on shop)"]
    scene.report(FAILING)
    assert list_titles(scene) == ["Warning: Failing (pay.a on shop)"]


def test_unrelated_problems_are_separate(scene):
    scene.report(FAILING, replace(FAILING, name="ship.a"))
    assert list_titles(scene) == ["Warning: Failing (pay.a on shop)", "Warning: Failing (ship.a on shop)"]


def test_storm_is_bounded_and_does_not_count_silenced_queues(scene, clock):
    names = [f"q{number}" for number in range(1000)]
    failing = [replace(FAILING, name=name) for name in names]
    scene.report(*failing, *(replace(DEAD_LETTERS, name=f"{name}.dlq", source_queue=name) for name in names))
    assert list_titles(scene) == ["Warning: Failing (1,000 queues on shop)"]
    scene.report(*failing, *(replace(LOSS, name=name) for name in names))
    assert list_titles(scene, 120) == ["Critical: Losing messages (1,000 queues on shop)"]
    create_silence(
        reason="Known", ends_ms=clock.now_ms + 3_600_000, by_whom="ada", selection=NameSelection.from_fields("q0")
    )
    scene.report(failing[0])
    [resolved] = scene.run(300, 60)["chat"]
    assert resolved.title.endswith("(999 queues on shop)")
    assert "still" not in resolved.text.lower()


def test_event_notifies_at_once_and_is_never_repeated_or_resolved(scene, clock):
    event = replace(LOSS, title="Purged", is_event=True, since_ms=clock.now_ms)
    scene.report(event)
    assert list_titles(scene, 60) == ["Critical: Purged (pay.a on shop)"]
    clock.advance(5 * 3600)
    assert list_titles(scene, 60) == []
    assert not has_pending_notifications(clock.now_ms)
    scene.report(replace(event, since_ms=clock.now_ms))
    assert list_titles(scene, 60) == ["Critical: Purged (pay.a on shop)"]
    post(scene, event, "acknowledge")
    assert list_titles(scene) == ["Closed: Purged (pay.a on shop)"]


def test_finding_sets_its_delay_and_links_to_the_silence_dialog(scene):
    scene.report(replace(FAILING, delay_ms=0))
    [message] = scene.run(30)["chat"]
    assert message.lines[0] == "The evidence."
    assert message.lines[1].startswith("Since ")
    assert message.text.endswith(f"Silence: {message.link}/expect")
    dialog = Page.open(signed_in(make_user("ada", Role.ADMINISTRATOR)), f"{urlsplit(message.link).path}/expect")
    dialog.press("Silence", reason="A test", when="once")
    [ended] = scene.run(180, 60)["chat"]
    assert ended.title == "Ended: Failing (pay.a on shop)"
    assert "Silenced by ada" in ended.text


def test_silenced_symptom_does_not_cover_a_new_one(scene, clock):
    scene.report(DEAD_LETTERS)
    assert len(list_titles(scene, 360)) == 1
    create_silence(
        reason="Known",
        ends_ms=clock.now_ms + 3_600_000,
        by_whom="ada",
        selection=NameSelection.from_fields(DEAD_LETTERS.name),
    )
    scene.report(DEAD_LETTERS, FAILING)
    assert list_titles(scene) == ["Warning: Failing (pay.a on shop)"]


def test_deleting_a_full_queue_is_one_notification_and_every_pager_incident_closes(scene):
    make_webhook("program", fallback=True)
    make_chat("rules only", problems=False)
    make_rule("Long", measure="ready", above=10)
    scene.run(360, 60)
    scene.faults["pay.a"] = "stopped"
    firing = scene.run(300, 60)["chat"]
    scene.delete_queue()
    received = defaultdict(list)
    for _ in range(6):
        for channel, messages in scene.run(60).items():
            received[channel] += messages
    prefixes = {channel: sorted(one.title.split(":")[0] for one in own) for channel, own in received.items()}
    assert (prefixes["chat"], prefixes["rules only"]) == (["Critical"], ["Ended"])
    assert set(prefixes["program"]) == {"Critical", "Ended"}
    post(scene, build_finding("deleted_with_messages", ""), "acknowledge")
    [closed] = scene.run(180, 60)["chat"]
    assert set(closed.incidents) == {name for one in firing + received["chat"] for name in one.incidents}


def test_lone_failure_group_is_named_after_its_source_except_for_webhooks(scene):
    make_webhook(fallback=True)
    group = build_finding("failure.1", "New", "pay.dlq.a", source_queue="pay.a", queues=(("/", "pay.a"),))
    for findings, prefix in (([group], "Warning"), ([], "Resolved")):
        scene.report(*findings)
        assert scene.run_for_titles(240, 60) == {
            "chat": [f"{prefix}: New (pay.a on shop)"],
            "on-call": [f"{prefix}: New (pay.dlq.a on shop)"],
        }


@pytest.mark.parametrize("place", [{}, {"kind": "vhost", "name": "/", "queues": (("/", "pay.a"),)}])
def test_deleted_queues_page_shows_its_loss(scene, place):
    scene.delete_queue()
    scene.report(replace(LOSS, is_event=True, since_ms=scene.clock.now_ms, detail="500 were lost.", **place))
    scene.run(60, 60)
    client = signed_in(make_user("ada", Role.OPERATOR))
    text = Page.open(client, f"/brokers/{scene.broker.pk}/queue", vhost="/", name="pay.a").text
    assert "500 were lost. Acknowledge" in text
    assert "The queue was deleted or expired" in text


def test_leftover_dead_letters_do_not_delay_the_recovery(scene):
    group = build_finding("failure.1", "New kind of failure", "pay.dlq.a", queues=(("/", "pay.a"),))
    scene.report(FAILING, group)
    assert list_titles(scene) == ["Warning: Failing (pay.a on shop)"]
    scene.report(group)
    assert list_titles(scene, 300) == ["Resolved: Failing (pay.a on shop)"]
