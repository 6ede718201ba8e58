"""An incident shows the exceptions from scans of a real broker, masked, and only to users who may peek."""

import pika
import pytest

from brokers.jobs.models import Job
from brokers.messages.content.models import MaskingRule
from brokers.messages.ledger.spec import Target
from brokers.polling.models import PollState
from dashboard.accounts.audit import ActionOutcome
from dashboard.accounts.models import AuditEntry, Role
from tests.alerts.rows import make_rule
from tests.problems.support import fire_alert, list_problem_rows, store_poll
from tests.support.builders import make_user, snapshot_queue
from tests.support.messages.dead_letters import Shop, register_test_broker, replay
from tests.support.messages.scans import scan_queue, update_indexes
from tests.support.warren.pages import Page, signed_in

pytestmark = pytest.mark.slow
ERROR = "CardError: declined by northpay"


@pytest.fixture
def shop(any_broker, vhost, transactional_db):
    shop = Shop(any_broker, vhost)
    yield shop
    shop.close()


@pytest.fixture
def failing(shop):
    """A registered broker whose queue `work` has a failure ratio alert."""
    broker = register_test_broker(shop.broker, "shop")
    queues = (snapshot_queue(shop.vhost, name, ready=0, unacked=0, consumers=1) for name in ("work", "refund", "dead"))
    store_poll(*queues, broker=broker)
    fire_alert(make_rule("Failures", measure="failure_ratio"), broker, shop.vhost, "work")
    return broker


def test_republished_failures_join_the_queue_that_their_route_leads_to(shop, failing):
    arguments = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"}
    shop.channel.queue_declare("refund", durable=True, arguments=arguments)
    shop.channel.queue_bind("refund", "orders", "refund.*")
    scan_queue(failing, shop.vhost)
    failures = [(ERROR, "order.a"), ("BankError: no", "refund.a"), ("Both: no", "order.a"), ("Both: no", "refund.a")]
    for error, key in failures:
        headers = {"x-exception-message": error, "x-original-exchange": "orders", "x-original-routingKey": key}
        shop.channel.basic_publish("", "dead", key.encode(), pika.BasicProperties(headers=headers))
    shop.wait("dead", 4)
    scan_queue(failing, shop.vhost)
    rows = {row.problem.source_queue: (row.count, [one.title for one in row.failures]) for row in list_problem_rows()}
    assert rows == {"work": (3, [ERROR, "Both: no"]), "refund": (2, ["BankError: no", "Both: no"])}


@pytest.mark.parametrize("is_new", [True, False])
def test_exception_requires_peeking_and_follows_the_masking_rules(shop, failing, is_new):
    if is_new:
        scan_queue(failing, shop.vhost)
    shop.dead_letter([b"1", b"2"], lambda _: pika.BasicProperties(headers={"x-exception-message": ERROR}))
    scan_queue(failing, shop.vhost)
    [row] = list_problem_rows()
    admin = signed_in(make_user("noor", Role.ADMINISTRATOR))
    viewer = signed_in(make_user("leo", Role.VIEWER))
    for url in ("/", "/problems", row.url, row.object_url):
        assert ERROR in Page.open(admin, url).text
        assert "CardError" not in viewer.get(url).text
    assert AuditEntry.objects.get(action="letters.view_scan").who == "noor"
    assert "work" in Page.open(admin, row.url).follow("Replay 2…").text
    MaskingRule.objects.create(kind=MaskingRule.Kind.REGEX, pattern="northpay")
    assert "northpay" not in admin.get(row.url).text
    update_indexes()
    text = admin.get(row.url).text
    assert "CardError" in text
    assert "northpay" not in text
    assert "Replay 2…" in text
    PollState.objects.update(failures=5)
    assert "Replay 2…" not in Page.open(admin, row.url).text


def test_overview_reports_that_replayed_messages_failed_again(shop, failing):
    shop.dead_letter([b"1", b"2"])
    job = replay(failing, shop.vhost, target=Target("own_queue"))
    place = {"broker_id": failing.pk, "vhost": shop.vhost, "subject": "dead"}
    entry = AuditEntry.objects.create(who="noor", action="letters.replay", outcome=ActionOutcome.DONE, **place)
    Job.objects.filter(pk=job.pk).update(audit_id=entry.pk, counts=job.counts | {"came_back": 2})
    assert "2 of 2 failed again" in Page.open(signed_in(make_user(None, Role.VIEWER)), "/").text
