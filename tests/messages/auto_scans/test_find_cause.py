"""From a new broker to a problem's exception and its replay, for failures republished without a timestamp."""

import pika
import pytest

from brokers.alerts.models import Alert, AlertPhase
from brokers.core.clock import now_ms
from brokers.core.text.queue_links import build_dead_letters_url
from brokers.findings.codes import Code
from brokers.findings.models import Occurrence
from brokers.messages.followed.models import AutoScanRule
from brokers.messages.models import Scan, ScanGroup
from brokers.problems.tracking import track_problems
from dashboard.accounts.models import Role
from tests.alerts.rows import make_rule
from tests.problems.support import fire_alert, list_problem_rows
from tests.support.builders import make_user
from tests.support.messages.scans import run_scan_jobs
from tests.support.waiting import wait_until
from tests.support.warren.pages import Page, signed_in

pytestmark = pytest.mark.gate
QUEUE = "billing.dlq"


@pytest.fixture
def admin(db):
    return signed_in(make_user("noor", Role.ADMINISTRATOR))


@pytest.fixture
def problem_url(site):
    AutoScanRule.objects.update(raise_delivery_counts=False)
    route = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": QUEUE}
    for name, arguments in (("billing", route), (QUEUE, {})):
        site.channel.queue_declare(name, durable=True, arguments={"x-queue-type": "quorum", **arguments})
        site.publish(name, 0)
    fail(site, "TimeoutError: gateway timed out", 3)
    site.poll()
    site.poll()
    fire_alert(make_rule("Failures", measure="failure_ratio"), site.broker, site.vhost, "billing")
    return next(row.url for row in list_problem_rows() if row.problem.source_queue == "billing" and row.problem.alerts)


def fail(site, error, count):
    headers = {"x-exception-message": error, "x-original-exchange": "", "x-original-routingKey": "billing"}
    for number in range(count):
        body = str(site.published[QUEUE] + number).encode()
        site.channel.basic_publish("", QUEUE, body, pika.BasicProperties(headers=headers))
    site.published[QUEUE] += count
    site.wait_until_ready(QUEUE)


def test_one_button_finds_the_cause_in_a_queue_that_the_default_rule_skips(site, problem_url, admin):
    site.run_due_scans()
    assert site.count_scanned(QUEUE) is None
    assert "Find the cause" not in Page.open(signed_in(make_user("leo", Role.VIEWER)), problem_url).text
    page = Page.open(admin, problem_url)
    assert "temporary policy" in page.text
    page = page.press("Find the cause")
    if (4, 0) <= site.server.release < (4, 3):
        assert "counts toward the delivery limit" in page.text
        page.press("Peek at 3 messages")
    run_scan_jobs()
    page = Page.open(admin, problem_url)
    assert "gateway timed out" in page.text
    assert "billing" in page.follow("Replay 3…").text
    site.wait_until_ready(QUEUE)
    assert not site.server.api("GET", f"policies/{site.vhost}")


def test_old_peek_shows_no_zero_and_its_groups_are_not_blamed(site, problem_url, admin):
    Page.open(admin, problem_url).press("Find the cause", confirmed="1")
    run_scan_jobs()
    Scan.objects.update(scanned_ms=1000)
    ScanGroup.objects.update(found_ms=1000)
    fail(site, "ValueError: unknown currency", 2)
    assert "Came back" not in Page.open(admin, "/dead-letters").text
    for button in ("Find the cause", "Peek again"):
        Page.open(admin, problem_url).press(button, confirmed="1")
        run_scan_jobs()
        text = Page.open(admin, problem_url).text
        assert "unknown currency" in text
        assert "gateway timed out" not in text


def test_queue_page_counts_the_messages_that_an_old_peek_missed(site, problem_url, admin):
    site.channel.queue_purge(QUEUE)
    site.published[QUEUE] = 0
    Page.open(admin, problem_url).press("Find the cause", confirmed="1")
    run_scan_jobs()
    Scan.objects.update(scanned_ms=1000)
    fail(site, "ValueError: unknown currency", 2)
    url = build_dead_letters_url(site.broker.pk, site.vhost, QUEUE)

    def is_counted():
        site.poll()
        return "2 messages have arrived since the last peek" in Page.open(admin, url).text

    wait_until(is_counted, 30, "the page shows the polled depth")
    assert "0 messages" not in Page.open(admin, url).text


def test_ended_problem_links_to_its_dead_letters(site, problem_url, admin):
    track_problems(now_ms())
    Alert.objects.update(state=AlertPhase.ENDED, ended_ms=now_ms())
    Occurrence.objects.update(ended_ms=now_ms(), code=Code.FAILING)
    page = Page.open(admin, problem_url)
    assert "Resolved at" in page.text
    assert QUEUE in page.follow("Open dead letters").text


@pytest.mark.parametrize("answer", [{}, {"follow_dead_letters": ""}])
def test_new_broker_is_followed_unless_declined(admin, refusing_url, answer):
    settings = {"management_url": refusing_url, "username": "warren", "password": "secret"}
    assert "was added" in Page.open(admin, "/settings/brokers/add").press("Add broker", **settings, **answer).text
    rules = AutoScanRule.objects.values_list("vhost", "stored_selection", "mode", "raise_delivery_counts")
    assert list(rules) == ([] if answer else [("*", {}, "scan", False)])
