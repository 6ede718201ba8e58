"""A member whose role is limited to a team changes only that team's queues, as a real broker counts them."""

import json
from collections.abc import Iterator
from dataclasses import dataclass

import pytest
from django.core.files.uploadedfile import SimpleUploadedFile

from brokers.jobs.models import Job, JobState
from brokers.jobs.running_job import RunningJob
from brokers.messages.ledger.spec import Target
from brokers.registry.models import Broker
from brokers.teams.models import Team
from brokers.teams.storage import update_queue_profile
from dashboard.accounts.audit import ActionSource, Actor
from dashboard.accounts.models import Grant, Permission, Role
from dashboard.accounts.rights import load_rights
from dashboard.common.confirmations.allowance import Allowance
from dashboard.messages.actions.publish_file import PublishTarget
from dashboard.messages.actions.publish_job import start_publish_job
from tests.shell.api.conftest import Api, make_api_client
from tests.support.builders import make_user
from tests.support.messages.dead_letters import Shop, enqueue_replay, register_test_broker, run_job_inline
from tests.support.warren.pages import Page, read_html, signed_in

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]


@dataclass
class Scene:
    """The member's team owns `work`, `dead` and `delay`. `catalog` belongs to another team."""

    broker: Broker
    shop: Shop
    api: Api

    def assign(self, queue: str, team: str) -> None:
        update_queue_profile(self.broker, self.shop.vhost, queue, {"team": Team.objects.get(name=team)}, "test")

    def replay(self, **options: object) -> Job:
        body = {"broker_id": self.broker.pk, "vhost": self.shop.vhost, "queue": "dead", **options}
        answer = self.api.call("POST", "/replays", body)
        assert answer.status_code == 201, answer.content
        return Job.objects.get(pk=answer.json()["id"])


@pytest.fixture
def scene(any_broker, vhost) -> Iterator[Scene]:
    shop = Shop(any_broker, vhost)
    shop.channel.queue_declare("catalog", durable=True)
    shop.channel.queue_bind("catalog", "orders", "catalog.*")
    shop.channel.exchange_declare("later", "fanout", durable=True)
    shop.channel.queue_declare(
        "delay", durable=True, arguments={"x-message-ttl": 1, "x-dead-letter-exchange": "orders"}
    )
    shop.channel.queue_bind("delay", "later")
    team = Team.objects.create(name="Search", queues=[{"include": ["work", "dead", "delay"]}])
    Team.objects.create(name="Catalog", queues=[{"name": "catalog"}])
    user = make_user()
    permissions = {one.grant_field: True for one in Permission}
    Grant.objects.create(user=user, role=Role.OPERATOR, team=team, **permissions)
    yield Scene(register_test_broker(any_broker, "shop"), shop, make_api_client(user))
    shop.close()


def test_publishing_reaches_only_the_teams_queues(scene):
    vhost, page = scene.shop.vhost, signed_in(scene.api.user)

    def by_api(exchange, key, copies):
        message = {"body": "x", "routing_key": key, "properties": {"headers": {"CC": copies} if copies else {}}}
        path = f"exchanges/{vhost}/{exchange}" if exchange else f"queues/{vhost}/{key}"
        return scene.api.call("POST", f"/brokers/shop/{path}/publish", {"messages": [message]}).content.decode()

    def by_gateway(exchange, key, copies, **properties):
        body = {"properties": {"headers": {"BCC": copies}, **properties}, "routing_key": key, "payload": "x"}
        url = f"/rabbitmq/shop/api/exchanges/{vhost}/{exchange or 'amq.default'}/publish"
        headers = {"Authorization": f"Bearer {scene.api.token}"}
        answer = scene.api.client.post(url, body | {"payload_encoding": "string"}, "application/json", headers=headers)
        return answer.content.decode()

    def by_page(exchange, key, copies):
        form = {"exchange": exchange, "key": key} if exchange else {"queue": key}
        form |= {"to": "exchange" if exchange else "queue", "body": "x", "headers": json.dumps({"CC": copies})}
        return read_html(page.post(f"/brokers/{scene.broker.pk}/publish?vhost={vhost}", form))

    own = [("", "work", []), ("orders", "order.created", []), ("later", "order.created", [])]
    foreign = [
        ("", "catalog", []),
        ("", "work", ["catalog"]),
        ("orders", "catalog.changed", []),
        ("orders", "order.created", ["catalog.changed"]),
        ("later", "catalog.changed", []),
    ]
    for publish in (by_api, by_gateway, by_page):
        for route in foreign + own:
            answer = publish(*route)
            assert ("reaches another queue" in answer) == (route in foreign), (publish.__name__, route, answer[-600:])
    # The message would expire into the other team's queue.
    scene.shop.channel.queue_declare("spill", durable=True, arguments={"x-dead-letter-exchange": "orders"})
    scene.shop.channel.queue_bind("catalog", "orders", "spill")
    scene.assign("spill", "Search")
    assert "reaches another queue" in by_gateway("", "spill", [], expiration="1")
    scene.shop.wait("work", 3 * len(own))
    assert scene.shop.count("catalog") == 0


def test_replay_holds_back_what_another_team_would_get(scene):
    shop = scene.shop
    shop.dead_letter([b"a", b"b"])
    shop.channel.queue_bind("catalog", "orders", "order.*")
    body = {"broker_id": "shop", "vhost": shop.vhost, "queue": "dead", "to_queue": "catalog"}
    assert scene.api.status("/replays", "POST", body) == 422
    assert run_job_inline(scene.replay(to_exchange="orders")).counts["held"] == 2
    assert (shop.count("dead"), shop.count("work")) == (2, 0)
    assert run_job_inline(scene.replay()).counts["sent"] == 2
    assert (shop.bodies("work"), shop.count("catalog")) == ([b"a", b"b"], 0)


def test_member_cannot_resume_a_job_that_reaches_other_queues(scene):
    for teams, status in ((None, 403), ((Team.objects.get(name="Search").pk,), 200)):
        Job.objects.all().delete()
        job = enqueue_replay(scene.broker, scene.shop.vhost, target=Target("queue", queue="delay"), target_teams=teams)
        Job.objects.update(state=JobState.PAUSED)
        assert scene.api.status(f"/replays/{job.pk}/resume", "POST") == status


@pytest.mark.parametrize("queue", ["dead", "work"])
def test_change_of_owner_stops_a_running_replay(scene, monkeypatch, queue):
    shop = scene.shop
    shop.dead_letter([b"%d" % number for number in range(40)])
    check = RunningJob.raise_if_stop_requested

    def reassign_midway(running):
        if shop.count("work") >= 3:
            scene.assign(queue, "Catalog")
        check(running)

    monkeypatch.setattr(RunningJob, "raise_if_stop_requested", reassign_midway)
    job = run_job_inline(scene.replay(rate=5))
    sent = shop.count("work")
    assert 3 <= sent < 20
    shop.wait("dead", 40 - sent)
    if queue == "dead":
        assert (job.state, "the owner of dead changed" in job.detail) == (JobState.CANCELLED, True)
        assert scene.api.status(f"/brokers/shop/queues/{shop.vhost}/dead/messages") == 403
    else:
        assert job.counts["held"] == 40 - sent


def test_change_of_owner_stops_a_published_file(scene):
    actor = Actor(load_rights(scene.api.user), ActionSource.PAGE, "member")
    target = PublishTarget(scene.broker, scene.shop.vhost, "", "work")
    upload = SimpleUploadedFile("messages.jsonl", b'{"body": "x"}\n')
    job = start_publish_job(actor, target, upload, 1000, Allowance())
    scene.assign("work", "Catalog")
    assert "reaches another queue" in run_job_inline(job).detail
    assert scene.shop.count("work") == 0


def test_purging_names_the_owner_and_stops_at_the_team(scene):
    shop = scene.shop
    for queue in ("work", "catalog"):
        shop.channel.basic_publish("", queue, b"x")
    url = f"/brokers/{scene.broker.pk}/operations/queue.purge"
    administrator = signed_in(make_user(None, Role.ADMINISTRATOR))
    assert "Owned by team Catalog." in Page.open(administrator, url, vhost=shop.vhost, name="catalog").text
    for queue, status, left in (("catalog", 403, 1), ("work", 200, 0)):
        path = f"/brokers/shop/queues/{shop.vhost}/{queue}/messages?confirm={queue}"
        response = scene.api.call("DELETE", path)
        assert (response.status_code, shop.count(queue)) == (status, left)
        assert ("team Catalog, which owns catalog" in response.text) == (status == 403)
