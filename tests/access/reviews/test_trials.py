"""Trials of plans on a real broker, with stored usage."""

import uuid

import pika
import pytest

from brokers.access.models import Plan, Trial
from brokers.access.tasks import tidy
from brokers.access.usage.models import CoveredPeriod
from brokers.access.usage.operations import AMQP_091
from brokers.access.usage.store import ActivityBatch, ActivityKey, save_batch
from brokers.core.clock import DAY_MS, now_ms
from brokers.teams.models import Team
from dashboard.accounts.models import AuditEntry, Role
from tests.access.reviews.conftest import EVERYTHING
from tests.access.reviews.test_workflow import Reviewer
from tests.access.usage.conftest import connect_as
from tests.alerts.rows import make_webhook
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_broker, make_user
from tests.support.warren.pages import Page, signed_in

pytestmark = pytest.mark.gate


class RunningTrial:
    """A trial that an administrator controls through the API."""

    def __init__(self, shop, plan_id):
        self.user = make_user("tom", Role.ADMINISTRATOR)
        self.api, self.access = make_api_client(self.user), f"/brokers/{shop.place.broker.pk}/access"
        started = self.api.call("POST", f"{self.access}/plans/{plan_id}/trial")
        assert started.status_code == 201, started.content
        self.path = started.headers["Location"].removeprefix("/api/v1")

    def get(self, field):
        return self.api.get(self.path)[field]

    def limits(self):
        return {limit["code"] for limit in self.get("limits")}

    def allow(self, name):
        key = next(one["key"] for one in self.get("refusals") if one["name"] == name)
        return self.api.status(f"{self.path}/allow", "POST", {"key": key})

    def apply(self):
        return self.api.status(f"{self.access}/plans/{self.get('plan_id')}/apply", "POST", {})


def narrow(shop, **patterns):
    return shop.place.plan({"operation": "set_permissions", "user": shop.worker, "vhost": shop.vhost, **patterns}).pk


def test_trial_reports_only_what_it_has_seen(shop):
    shop.observe(shop.worker, "consume", "queue", "before-the-trial")
    trial = RunningTrial(shop, narrow(shop, read="^orders$"))
    Trial.objects.update(rabbitmq="3.10.8")
    assert "rebinding" in trial.limits()
    Trial.objects.update(rabbitmq="3.12.0")
    assert trial.get("outcome") == "nothing_observed"
    shop.observe(shop.worker, "consume", "queue", "orders")
    assert (trial.get("outcome"), trial.limits()) == ("incomplete", {"not_restarted", "not_run", "unreported"})
    shop.observe(shop.worker, "sign_in")
    assert trial.get("outcome") == "no_refusals"
    CoveredPeriod.objects.filter(source="events").update(from_ms=now_ms())
    CoveredPeriod.objects.filter(source="channels").delete()
    assert {"events_gap", "channels_off"} < trial.limits()
    shop.observe(shop.worker, "get", "queue", "exports")
    assert [(one["operation"], one["name"]) for one in trial.get("refusals")] == [("get", "exports")]
    assert shop.place.row(shop.worker, shop.vhost) == EVERYTHING


def test_trial_checks_lasting_queues_that_resemble_a_family(shop):
    shop.place.real.api("PUT", f"queues/{shop.vhost}/jobs.300", {"durable": True})
    trial = RunningTrial(shop, narrow(shop, read=r"^jobs\.200$"))
    for numbers, is_temporary in ((range(4711, 4715), True), ((100, 200), False)):
        batch = ActivityBatch()
        for name in (f"jobs.{number}" for number in numbers):
            batch.is_temporary[shop.vhost, name] = is_temporary
            batch.add(ActivityKey(shop.worker, shop.vhost, "consume", "queue", name), now_ms())
        save_batch(shop.place.broker.pk, batch)
    assert {one["name"] for one in trial.get("refusals")} == {"jobs.100", "jobs.4714"}
    assert trial.allow("jobs.4714") == 200
    assert [one["name"] for one in trial.get("refusals")] == ["jobs.100"]
    assert "generated" in trial.limits()


def test_topic_permissions_are_never_reported_as_safe(shop):
    trial = RunningTrial(shop, narrow(shop, operation="set_topic_permissions", exchange="amq.topic", write="^eu"))
    shop.observe(shop.worker, "publish", "exchange", "amq.topic")
    assert trial.get("outcome") == "nothing_observed"
    assert "topics" in trial.limits()


@pytest.mark.parametrize(
    ("current", "seen", "allowed", "refused"),
    [
        (".*", "a.b", "a.b", "A.B"),
        (".*", "tenant-1", "tenant-1", "tenant-2"),
        (".*", f"reply.{uuid.UUID(int=1)}", f"reply.{uuid.UUID(int=2)}", "reply.all"),
        (".*", "rpc.app-7d9f8b6c5d-x2k4p", "rpc.app-5c6d7f8b9d-q7w2z", "rpc.other"),
        ("@eu-|orders", "c@eu-a.celery.pidbox", "c@eu-b.celery.pidbox", "c@us-a.celery.pidbox"),
    ],
)
def test_allow_covers_generated_names_within_the_current_permissions(shop, current, seen, allowed, refused):
    shop.place.permit(shop.worker, shop.vhost, configure=current)
    for name in (seen, refused):
        shop.place.real.api("PUT", f"queues/{shop.vhost}/{name}", {"durable": True})
    trial = RunningTrial(shop, narrow(shop, configure="(?i)^orders$"))
    shop.observe(shop.worker, "declare", "queue", seen)
    assert "redeclare" in trial.limits()
    assert (trial.allow(seen), trial.get("refusals"), trial.apply()) == (200, [], 200)
    with connect_as(shop.place.real, shop.vhost, shop.worker, "test", "first") as connection:
        for name in ("orders", allowed):
            connection.channel().queue_declare(name, durable=True)
        with pytest.raises(pika.exceptions.ChannelClosedByBroker, match="ACCESS_REFUSED"):
            connection.channel().queue_declare(refused, durable=True)


@pytest.mark.parametrize("operation", ["clear_permissions", "delete_user"])
def test_keeping_access_drops_one_removal_at_a_time(shop, operation):
    edit = {"operation": operation} | ({} if operation == "delete_user" else {"vhost": shop.vhost})
    trial = RunningTrial(shop, shop.place.plan(edit | {"user": shop.worker}, edit | {"user": shop.legacy}).pk)
    shop.observe(shop.worker, "connect", name=AMQP_091)
    assert trial.allow(shop.vhost) == 200
    assert {step.user for step in Plan.objects.get().steps.all()} == {shop.legacy}
    shop.observe(shop.legacy, "connect", name=AMQP_091)
    assert (trial.allow(shop.vhost), Plan.objects.count()) == (204, 0)


def test_trial_survives_retention_and_changes_on_the_broker(shop):
    trial = RunningTrial(shop, narrow(shop, read="^orders$"))
    shop.observe(shop.worker, "get", "queue", "exports")
    Plan.objects.update(made_ms=now_ms() - 500 * DAY_MS)
    assert tidy() == 0
    shop.place.apply({"operation": "set_permissions", "user": shop.worker, "vhost": shop.vhost, "write": "^$"})
    assert (trial.get("outdated"), trial.allow("exports"), trial.apply()) == (True, 409, 409)
    assert trial.api.call("POST", f"{trial.path}/refresh").json()["refusal_count"] == 1
    shop.place.permit(shop.legacy, shop.vhost)
    shop.place.real.api("PUT", f"queues/{shop.vhost}/unrelated", {"durable": True})
    assert trial.apply() == 200
    assert shop.place.row(shop.worker, shop.vhost) == {"configure": ".*", "write": "^$", "read": "^orders$"}
    assert trial.api.get(f"{trial.access}/trials")["items"] == []


@pytest.mark.slow
def test_review_and_its_trial_stay_in_step(shop):
    ana = Reviewer(shop)
    ana.decide(shop.worker, "narrow", patterns={"read": "^orders$"})
    trial = RunningTrial(shop, ana.post("plan").json()["id"])
    shop.observe(shop.worker, "get", "queue", "exports")
    shop.observe(shop.legacy, "connect", name=AMQP_091)
    ana.decide(shop.legacy, "remove")
    assert (trial.get("outdated"), trial.apply(), ana.api.status(ana.path, "DELETE")) == (True, 409, 409)
    assert "out of date" in Page.open(signed_in(ana.user), ana.path).follow("View running trial").text
    assert ana.post("plan").json()["id"] == trial.get("plan_id")
    assert (trial.allow("exports"), trial.allow(shop.vhost)) == (200, 200)
    assert (trial.api.status(f"{trial.path}/refresh", "POST"), trial.apply()) == (200, 200)
    assert shop.place.row(shop.worker, shop.vhost)["read"] == "^exports$|^orders$"
    entries = ana.entries()
    assert entries[shop.worker]["applied_at"]
    assert (entries[shop.legacy]["decision"], entries[shop.legacy]["decided_by"]) == ("keep", "tom")


def test_only_administrators_of_the_broker_change_a_trial(shop):
    trial = RunningTrial(shop, plan_id := narrow(shop, read="^orders$"))
    posts = [f"{trial.access}/plans/{plan_id}/trial", f"{trial.path}/allow", f"{trial.path}/refresh"]
    for grant, status in ((Role.OPERATOR, 200), ((Role.OPERATOR, shop.place.broker, shop.vhost), 403)):
        user = make_user(None, grant)
        api, client = make_api_client(user), signed_in(user)
        assert (api.status(trial.path), client.get(trial.path).status_code) == (status, status)
        assert {api.status(trial.path, "DELETE"), *(api.status(url, "POST", {"key": "x"}) for url in posts)} == {403}
        assert {client.post(url).status_code for url in (*posts, f"{trial.path}/stop")} == {403}
    assert trial.api.status(f"/brokers/{make_broker('other').pk}/access/trials/{trial.get('id')}") == 404
    assert trial.api.status(f"{trial.path}/allow", "POST", {"key": "x"}) == 409
    assert (trial.api.status(trial.path, "DELETE"), Trial.objects.count()) == (204, 0)


def test_pages_run_an_audited_trial_and_warn_if_refusals_would_go_unnoticed(shop):
    user, access = make_user("tom", Role.ADMINISTRATOR), f"/brokers/{shop.place.broker.pk}/access"
    client = signed_in(user)
    page = Page.open(client, f"{access}/plans/{narrow(shop, read='^orders$')}")
    assert "can’t notify you" in page.text
    Team.objects.create(name="Platform", notify=[make_webhook("chat").name]).members.add(user)
    page = page.press("Start trial")
    assert "Warren notifies “chat”" in page.text
    shop.observe(shop.worker, "get", "queue", "exports")
    assert "1 would be refused" in Page.open(client, f"{access}/reviews").text
    CoveredPeriod.objects.filter(source="log").delete()
    page = page.press("Refresh plan").press("Allow").follow("Stop trial…").press("Stop trial")
    assert "^exports$|^orders$" in page.text
    assert "can’t see refusals" in page.text
    assert "“chat”" not in page.text
    done = AuditEntry.objects.filter(action__startswith="access.", outcome="done").order_by("pk")
    assert [one.action.removeprefix("access.trial_") for one in done] == ["start", "refresh", "allow", "stop"]


def test_known_needs_without_a_record_in_the_trial_are_gaps(shop):
    shop.observe(shop.worker, "bind_from", "exchange", "events", at_ms=now_ms() - DAY_MS)
    trial = RunningTrial(shop, narrow(shop, read=r"^account\.1000000002$"))
    shop.observe(shop.worker, "sign_in")
    for name in ("account.1000000001", "account.1000000002"):
        shop.observe(shop.worker, "consume", "queue", name)
    assert trial.get("outcome") == "incomplete"
    assert {"earlier_startup", "generated"} < trial.limits()


def test_refresh_does_not_restore_removed_access(shop):
    trial = RunningTrial(shop, narrow(shop, configure="", write="", read="^orders$"))
    shop.place.real.api("DELETE", f"permissions/{shop.vhost}/{shop.worker}")
    assert b"was removed during the trial" in trial.api.call("POST", f"{trial.path}/refresh").content
    assert Plan.objects.count() == 1


def test_one_click_allows_a_declaration_with_a_dead_letter_exchange(shop):
    trial = RunningTrial(shop, narrow(shop, configure="^orders$", read="^orders$"))
    for operation in ("declare", "forward_from"):
        shop.observe(shop.worker, operation, "queue", "wait")
    assert (trial.allow("wait"), trial.get("refusals")) == (200, [])


def test_allowing_with_configure_lets_a_client_declare_before_it_publishes(shop):
    for name in ("retry", "audit"):
        shop.place.real.api("PUT", f"exchanges/{shop.vhost}/{name}", {"type": "fanout", "durable": True})
    trial = RunningTrial(shop, narrow(shop, configure="^orders$", write="^orders$"))
    for name in ("retry", "audit", "amq.default"):
        shop.observe(shop.worker, "publish", "exchange", name)
    offered = {one["name"]: one["key"] for one in trial.get("refusals") if one["may_need_configure"]}
    assert offered.keys() == {"retry", "audit"}
    assert trial.api.status(f"{trial.path}/allow", "POST", {"key": offered["retry"], "configure": True}) == 200
    assert (trial.allow("audit"), trial.apply()) == (200, 200)
    with connect_as(shop.place.real, shop.vhost, shop.worker, "worker", "first") as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.exchange_declare("retry", "fanout", durable=True)
        channel.basic_publish("retry", "", b"")
        channel.basic_publish("audit", "", b"")
        with pytest.raises(pika.exceptions.ChannelClosedByBroker, match="ACCESS_REFUSED"):
            channel.exchange_declare("audit", "fanout", durable=True)


def test_page_offers_configure(shop):
    trial = RunningTrial(shop, narrow(shop, configure="^orders$", write="^orders$"))
    shop.observe(shop.worker, "publish", "exchange", "retry")
    assert "and declaring it" in Page.open(signed_in(trial.user), trial.path).press("With configure").text
    assert Trial.objects.get().plan.steps.get().after["configure"] == "^retry$|^orders$"
