"""New and reopened failure groups notify their owner, from scans of a real broker to a real receiver."""

import itertools
import time
from ipaddress import ip_network

import pika
import pytest
from django.apps import apps

from brokers.alerts.models import Attempt, Channel, Notification
from brokers.core.clock import DAY_MS, now_ms
from brokers.core.text.queue_links import get_failure_group_url
from brokers.detection.registry import get_detectors
from brokers.findings.models import Occurrence
from brokers.messages.content.models import FailureMapping, MaskingRule
from brokers.messages.follow import safety
from brokers.messages.follow.collecting import checks
from brokers.messages.index.upkeep import ScanOutdatedError, discard_scans, refresh_scan
from brokers.messages.jobs.replay.follow_up import check_replay
from brokers.messages.ledger.spec import ArchiveSpec, DeleteSpec, Target
from brokers.messages.models import FailureGroup, Scan, ScanBaseline
from brokers.notifications.channels.alertmanager import build_alerts
from brokers.notifications.delivery import send_due_notifications
from brokers.notifications.message import deserialize_notification
from brokers.problems.links import get_problem_url
from brokers.problems.scans import sync_failure_problems
from brokers.problems.tracking import track_problems
from brokers.teams.models import Team
from brokers.timeline.annotations.models import Annotation
from dashboard.accounts.models import AuditEntry, Role
from tests.alerts.receivers import http_receiver, status
from tests.alerts.rows import make_webhook
from tests.problems.cluster import Cluster
from tests.problems.support import store_poll
from tests.support.builders import make_user, snapshot_queue
from tests.support.messages.dead_letters import Shop, register_test_broker, replay
from tests.support.messages.outcomes import Application, check_result, wait_for_headline
from tests.support.messages.scans import run_scan_jobs, scan_queue, update_indexes
from tests.support.waiting import wait_until
from tests.support.warren.detectors import detect_problems, run_detector
from tests.support.warren.notifying import queue_notifications
from tests.support.warren.pages import Page, read_html, signed_in

SEND_BACK = {"target": Target("own_queue")}
DELETE = {"kind": DeleteSpec}
pytestmark = pytest.mark.slow
OLD, NEW = "TimeoutError: no answer", "CardError: declined by northpay"
NAMES = ["".join(letters).capitalize() + "Error: broken" for letters in itertools.product("ghklmnp", repeat=3)]


class Scene:
    """The team Pay owns `work`, and Ops owns its dead-letter queue."""

    def __init__(self, shop, receiver):
        self.shop, self.receiver, self.vhost, self.ahead_ms = shop, receiver, shop.vhost, 0
        self.broker, self.numbers = register_test_broker(shop.broker, "shop"), itertools.count()
        queues = (snapshot_queue(self.vhost, name, ready=0, unacked=0, consumers=1) for name in ("work", "dead"))
        store_poll(*queues, broker=self.broker)
        self.channel = make_webhook("pay", receiver.url, message_text=True)
        Team.objects.create(name="Pay", queues=[{"name": "work"}], notify=["pay"])
        Team.objects.create(name="Ops", queues=[{"name": "dead"}], notify=[make_webhook("ops", receiver.url).name])
        self.admin = signed_in(make_user("maya", Role.ADMINISTRATOR))

    def fail(self, *errors, timed=True):
        """Dead-letter a message for each error, or publish it without a failure time and a source queue."""
        before = self.shop.count("dead")
        for error in errors:
            headers = {"x-exception-message": error, "tenant": "acme"}
            properties = pika.BasicProperties(headers=headers, expiration="0" if timed else None)
            self.shop.channel.basic_publish("", "work" if timed else "dead", b"%d" % next(self.numbers), properties)
        self.shop.wait("dead", before + len(errors))

    def scan(self, *errors, timed=True, limit=1000):
        self.fail(*errors, timed=timed)
        run_scan_jobs()
        return scan_queue(self.broker, self.vhost, limit=limit)

    def compose(self):
        self.ahead_ms += 61_000
        sync_failure_problems(self.broker.pk)
        queue_notifications(now_ms() + self.ahead_ms)
        Notification.objects.update(created_ms=now_ms())

    def deliver(self):
        self.receiver.requests.clear()
        Notification.objects.filter(outcome="due").update(next_try_ms=0)
        for channel in Channel.objects.all():
            send_due_notifications(channel.pk)
        return [request.json for request in self.receiver.requests]

    def notify(self):
        self.compose()
        self.compose()
        return self.deliver()

    @property
    def group(self):
        return FailureGroup.objects.latest("pk")

    @property
    def url(self):
        return get_failure_group_url(self.broker.pk, self.vhost, "dead", self.group.key)

    def post(self, action, **data):
        assert self.admin.post(self.url.replace("?", f"/{action}?"), data).status_code == 302

    def replay(self, **settings):
        return replay(self.broker, self.vhost, target=Target("own_queue"), **settings)


@pytest.fixture
def scene(any_broker, vhost, transactional_db, settings):
    settings.PUBLIC_URL, settings.WARREN_NOTIFY_NETWORKS = "http://warren.test", [ip_network("127.0.0.1/32")]
    shop = Shop(any_broker, vhost)
    with http_receiver() as receiver:
        yield Scene(shop, receiver)
    shop.close()


def test_owner_gets_exception_count_deploy_and_link_once(scene, settings):
    scene.scan(OLD)
    assert scene.notify() == []
    for text, queues in (("pay 2.15", "work"), ("mailer 9", "mail.*")):
        Annotation.objects.create(at_ms=now_ms(), text=text, kind="deploy", queues=queues)
    scene.scan(OLD, NEW, NEW)
    [sent] = scene.notify()
    assert (sent["team"], sent["link"]) == ("Pay", f"http://warren.test{scene.url}")
    for part in (NEW, "2 messages failed in work", "after the deploy “pay 2.15”"):
        assert part in sent["text"]
    page = Page.open(signed_in(make_user("reader", Role.ADMINISTRATOR)), scene.url)
    assert " New " in page.text
    assert page.fields("Mark resolved")["resolved"] == "1"
    settings.WARREN_REMIND_HOURS = 0.001
    scene.scan(NEW)
    assert scene.notify() == []
    assert Occurrence.objects.get().detail.startswith("3 messages")


@pytest.mark.parametrize("before", [(), (OLD,)])
@pytest.mark.parametrize("has_expired", [False, True])
def test_failure_without_a_time_or_source_notifies_the_dead_letter_queues_owner(scene, before, has_expired):
    # If `work` were the only queue that dead-letters here, it would be the source.
    arguments = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"}
    scene.shop.channel.queue_declare("other", durable=True, arguments=arguments)
    scene.scan(*before, timed=False)
    if has_expired:
        discard_scans(Scan.objects.all())
    scene.scan(NEW, timed=False)
    [sent] = scene.notify()
    assert (sent["team"], sent["count"]) == ("Ops", 1)
    assert "CardError" not in str(sent)


@pytest.mark.parametrize("timed", [False, True])
def test_deeper_scan_reports_only_failures_since_the_last_scan(scene, timed):
    scene.scan(OLD, NAMES[0], timed=timed, limit=1)
    time.sleep(1.1)
    scene.scan(NEW)
    assert [one["exception"] for sent in scene.notify() for one in sent["objects"]] == [NEW]


def test_first_scan_after_an_upgrade_is_quiet(scene):
    scene.scan(OLD)
    ScanBaseline.objects.all().delete()
    FailureGroup.objects.update(stored_state="")
    scene.scan(OLD, NEW)
    assert scene.notify() == []


@pytest.mark.parametrize("between", ["viewed", "expired", "nothing"])
def test_regrouping_is_quiet(scene, between):
    scan = scene.scan(OLD, NEW)
    FailureMapping.objects.create(pattern="dead", group_by="header.tenant")
    if between == "viewed":
        with pytest.raises(ScanOutdatedError):
            refresh_scan(scan)
    elif between == "expired":
        discard_scans(Scan.objects.all())
    scene.scan(OLD)
    assert FailureGroup.objects.count() > 2
    assert scene.notify() == []


def test_300_groups_share_a_notification_and_a_trickle_is_limited(scene):
    scene.scan()
    scene.scan(*NAMES[:300])
    [sent] = scene.notify()
    assert (sent["count"], sent["text"].count(": broken"), sent["text"].count("/group?")) == (300, 10, 10)
    alerts = build_alerts(deserialize_notification(Notification.objects.get().message), 0)
    assert len({str(alert["labels"]) for alert in alerts}) == 101
    assert "300 failure groups are new" in Page.open(scene.admin, "/problems").text
    for name in NAMES[300:306]:
        scene.scan(name)
        scene.compose()
    assert len(scene.deliver()) == 4


@pytest.mark.parametrize("timed", [False, True])
def test_resolved_group_reopens_only_for_new_failures(scene, timed):
    scene.scan()
    scene.scan(NEW, timed=timed)
    scene.notify()
    if timed:  # This failure precedes the click, but no scan has seen it.
        scene.fail(NEW)
        time.sleep(1.1)
    scene.post("resolve", resolved="1")
    scene.scan()
    [resolved] = scene.notify()
    assert "The group was marked as resolved." in resolved["text"]
    for title in ("Warning: Failure reopened", "Still firing: Failure reopened"):
        scene.scan(NEW, timed=timed)
        assert [sent["title"].partition(" (")[0] for sent in scene.notify()] == [title]
        scene.post("resolve", resolved="1")
    scene.post("resolve", resolved="0")
    page = Page.open(scene.admin, scene.url).text
    assert (page.count("Marked as resolved"), page.count("Reopened"), page.count("Marked as unresolved")) == (3, 2, 1)


def test_silenced_group_stays_quiet(scene):
    scene.scan(OLD)
    scene.post("resolve", resolved="1")
    scene.post("silence", silenced="1")
    scene.scan(OLD)
    assert (scene.group.state, scene.notify()) == ("reopened", [])


def test_problem_ends_when_the_messages_are_purged_or_after_a_week(scene):
    scene.scan()
    scene.scan(OLD)
    scene.shop.take("dead")
    scene.scan(NEW)
    run_detector(get_detectors()["failure_groups"], scene.broker, now_ms() + 8 * DAY_MS)
    track_problems(now_ms())
    purged, aged = Occurrence.objects.exclude(ended_ms=None).order_by("pk")
    assert "no messages left" in purged.detail
    assert "no longer new" in aged.detail


@pytest.mark.timeout(180)
@pytest.mark.parametrize("from_archive", [False, True])
def test_successful_replay_of_the_last_message_resolves(scene, from_archive):
    scene.scan()
    scene.scan(NEW, NEW)
    if from_archive:
        replay(scene.broker, scene.vhost, kind=ArchiveSpec)
    with Application(scene.shop):
        for state in ("new", "resolved"):
            job = scene.replay(first=1, from_archive=from_archive)
            wait_for_headline(job, "1 sent, none failed")
            assert scene.group.state == state
    assert Occurrence.objects.get().detail == f"Replay {job.pk} succeeded."
    scene.post("resolve", resolved="0")
    check_replay(job)
    assert scene.group.state == "open"


def replay_before_five_unseen_failures(scene):
    scene.scan(NEW, NEW)
    scene.fail(*[NEW] * 5)
    time.sleep(1.1)
    with Application(scene.shop):
        wait_for_headline(scene.replay(first=2), "2 sent, none failed")
    assert scene.group.state == "resolved"


def test_messages_that_a_replay_left_behind_are_no_new_failure(scene):
    replay_before_five_unseen_failures(scene)
    scene.scan()
    assert (scene.group.state, scene.notify()) == ("open", [])


def test_failure_after_a_replay_reopens_the_group_until_it_is_purged(scene):
    replay_before_five_unseen_failures(scene)
    scene.scan(NEW)
    assert scene.group.state == "reopened"
    assert "6 messages failed" in scene.notify()[0]["text"]
    scene.shop.take("dead")
    scene.scan()
    assert scene.group.state == "open"


def test_replay_does_not_resolve_from_a_partial_scan(scene):
    scene.scan(NEW, NEW, limit=1)
    with Application(scene.shop):
        wait_for_headline(scene.replay(first=1), "1 sent, none failed")
    assert scene.group.state == "open"


@pytest.mark.parametrize(("jobs", "state"), [((SEND_BACK, DELETE), "open"), ((DELETE, SEND_BACK), "new")])
def test_only_the_last_removal_keeps_an_empty_group_new(scene, jobs, state):
    scene.scan()
    scene.scan(NEW, NEW)
    for settings in jobs:
        replay(scene.broker, scene.vhost, first=1, **settings)
    scene.scan()
    assert scene.group.state == state


def test_group_that_was_archived_unscanned_notifies_when_it_fails_again(scene):
    scene.scan()
    scene.fail(NEW)
    replay(scene.broker, scene.vhost, kind=ArchiveSpec)
    run_scan_jobs()
    update_indexes()
    scene.scan()
    assert (scene.group.state, scene.notify()) == ("open", [])
    scene.scan(NEW)
    assert NEW in scene.notify()[0]["text"]


def test_failure_that_is_detected_after_a_week_notifies(scene):
    scene.scan()
    ScanBaseline.objects.update(scanned_ms=now_ms() - 10 * DAY_MS)
    headers = {"x-exception-message": NEW, "x-original-exchange": "orders"}
    properties = pika.BasicProperties(headers=headers, timestamp=(now_ms() - 9 * DAY_MS) // 1000)
    scene.shop.channel.basic_publish("", "dead", b"1", properties)
    scene.shop.wait("dead", 1)
    scene.scan()
    assert scene.group.state_ms < now_ms() - 8 * DAY_MS
    assert "New kind of failure" in scene.notify()[0]["title"]


def test_owner_hears_that_scans_stopped_until_they_resume(scene):
    def notify(obstacle):
        scene.broker.auto_scan_queues.update(**obstacle._asdict())
        detect_problems(scene.broker)
        track_problems(now_ms())
        return scene.notify()

    scene.broker.auto_scan_queues.create(vhost=scene.vhost, queue="dead", attempted_ms=0)
    too_long = safety.find_obstacle_in_counts("classic", 10_001, 0)
    assert notify(too_long) == []
    scene.scan()
    assert notify(safety.CONSUMERS) == []
    [sent] = notify(too_long)
    assert sent["team"] == "Ops"
    assert all(part in str(sent) for part in ("Automatic scans stopped", too_long.reason, "archive its messages"))
    assert (
        "Open dead letters" in Page.open(scene.admin, get_problem_url(Occurrence.objects.get().problem_identity)).text
    )
    assert notify(safety.REPLAYING) == []
    assert notify(safety.Obstacle("", ""))[0]["title"].startswith("Resolved")


def test_owner_hears_that_collecting_stopped_until_it_resumes(scene):
    def notify(obstacle):
        rule.collected.update(**obstacle._asdict())
        detect_problems(scene.broker)
        track_problems(now_ms())
        return scene.notify()

    rule = scene.broker.auto_scan_rules.create(mode="collect")
    rule.collected.create(broker=scene.broker, vhost=scene.vhost, queue="dead")
    assert notify(checks.CONSUMERS) == []
    [sent] = notify(checks.DISK_FULL)
    assert all(part in str(sent) for part in ("Ops", "Collecting stopped", *checks.DISK_FULL[:2]))
    assert notify(safety.Obstacle("", ""))[0]["title"].startswith("Resolved")


def test_replay_that_fails_again_does_not_resolve(scene):
    scene.scan()
    scene.scan(NEW, NEW)
    with Application(scene.shop, lambda number: number == 1):
        wait_for_headline(scene.replay(), "1 of 2 failed again")
    scene.scan()
    assert FailureGroup.objects.earliest("pk").state == "new"


def test_late_failure_reopens_without_a_scan(scene):
    scene.scan(OLD)
    job = scene.replay()
    method, properties, body = scene.shop.channel.basic_get("work")
    scene.shop.channel.basic_ack(method.delivery_tag)
    wait_for_headline(job, "1 sent, none failed")
    assert scene.group.state == "resolved"
    scene.shop.channel.basic_publish("", "dead", body, properties)
    wait_until(lambda: check_result(job).has_failures, 60, "the watch sees the failure")
    assert scene.group.state == "reopened"


def test_masking_and_channel_setting_apply_at_each_attempt(scene):
    scene.scan()
    scene.scan("CardError: declined for account 7719004")
    scene.receiver.answer = status(503)
    assert "7719004" in scene.notify()[0]["text"]
    MaskingRule.objects.create(kind="regex", pattern="7719004")
    assert scene.deliver() == []
    update_indexes()
    [sent] = scene.deliver()
    assert "7719004" not in str(sent)
    assert "CardError: declined" in sent["text"]
    Channel.objects.update(message_text=False)
    assert "CardError" not in str(scene.deliver()[0])


def test_text_is_neither_stored_nor_shown_without_the_peek_permission(scene):
    MaskingRule.objects.get_or_create(kind="field", pattern="password")
    scene.scan()
    scene.scan(NEW + ' {"password": "planted-secret"}')
    scene.receiver.answer = status(400, f"Can't parse {NEW}".encode())
    [sent] = scene.notify()
    assert "northpay" in sent["text"]
    assert "planted-secret" not in str(sent)
    assert "returned 400" in Attempt.objects.get().error
    for model in apps.get_models():
        assert "northpay" not in str(list(model.objects.values_list())), model
    viewer = signed_in(make_user("vic", Role.VIEWER))
    problem = get_problem_url(Occurrence.objects.get().problem_identity)
    assert "Open group" in Page.open(scene.admin, problem).text
    for url in ("/problems", problem, "/api/v1/problems"):
        text = read_html(viewer.get(url))
        assert "New kind of failure" in text
        assert not any(part in text for part in ("CardError", "northpay", scene.group.key))
    api = f"/api/v1/brokers/{scene.broker.pk}/queues/{scene.vhost}/dead/failure-groups/{scene.group.key}/resolution"
    for client, code, state in ((viewer, 403, "new"), (scene.admin, 200, "resolved")):
        assert client.post(api, {"resolved": True}, "application/json").status_code == code
        assert scene.group.state == state
    assert AuditEntry.objects.filter(who="maya", intent__resolved=True).exists()


def test_other_problems_of_the_queue_neither_hide_a_group_nor_wait_for_it(db, clock):
    cluster = Cluster(clock)
    make_webhook()
    cluster.faults["pay.a"] = "stopped"
    assert cluster.run_for_titles(150) == {"on-call": ["Warning: No consumers (pay.a on shop)"]}
    cluster.broker.failure_groups.create(vhost="/", queue="pay.a", read_ms=0).change_state("new", clock.now_ms)
    assert cluster.run_for_titles(30) == {"on-call": ["Warning: New kind of failure (pay.a on shop)"]}
    cluster.faults.clear()
    assert cluster.run_for_titles(90) == {"on-call": ["Resolved: No consumers (pay.a on shop)"]}


def test_other_problems_of_the_queue_do_not_hide_stopped_scans(db, clock):
    cluster = Cluster(clock)
    make_webhook()
    cluster.faults["pay.a"] = "stopped"
    cluster.run_for_titles(150)
    place = {"vhost": "/", "queue": "pay.a"}
    ScanBaseline.objects.create(broker=cluster.broker, **place, scanned_ms=0, is_complete=True, is_empty=True)
    cluster.broker.auto_scan_queues.create(**place, attempted_ms=0, **safety.TOO_LARGE._asdict())
    assert cluster.run_for_titles(90) == {"on-call": ["Warning: Automatic scans stopped (pay.a on shop)"]}
    cluster.faults.clear()
    assert cluster.run_for_titles(90) == {"on-call": ["Resolved: No consumers (pay.a on shop)"]}
