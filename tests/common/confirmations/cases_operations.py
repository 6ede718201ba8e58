"""Race cases of the operations table: forms, the policy page, bulk actions, undo and the REST API."""

import json
import re
from functools import partial
from urllib.parse import quote, urlsplit

import pika
import pytest

from brokers.jobs.models import LIVE, Job
from dashboard.common.confirmations.preview import DestructiveAction
from dashboard.operations.actions import step_report
from tests.common.confirmations.race import QUEUE, Case, Scene
from tests.support.messages.dead_letters import run_job_inline
from tests.support.waiting import wait_until
from tests.support.warren.pages import Page

LIMIT = {"pattern": f"^{QUEUE}$", "apply-to": "queues", "priority": 1, "definition": {"max-length": 2}}
NO_LIMIT = {**LIMIT, "priority": 2, "definition": {"max-length": 1000}}


def confirm_page(page: Page, button: str):
    shown = re.search(r"Up to (\d+) messages? will be deleted on shop", page.text)
    typed = re.search(r"Type (\S+) to confirm", page.text)
    assert shown, page.text
    return int(shown[1]), lambda: page.press(button, typed=typed[1] if typed else "")


def open_form(scene: Scene, operation: str, **query: str) -> Page:
    return Page.open(scene.client, f"/brokers/{scene.broker.pk}/operations/{operation}", vhost=scene.vhost, **query)


def post(scene: Scene, operation: str, body: dict):
    return scene.api.call("POST", f"/brokers/{scene.broker.pk}/operations/{operation}", body)


def by_token(operation: str, **values):
    def preview(scene: Scene):
        named = {name: value(scene) if callable(value) else value for name, value in values.items()}
        body = named if operation in {"undo", "user.delete"} else {"vhost": scene.vhost, **named}
        shown = post(scene, operation, {**body, "dry_run": True}).json()["preview"]
        return shown["messages"], lambda: post(scene, operation, {**body, "confirmation": shown["confirmation"]})

    return preview


def by_count(scene: Scene):
    body = {"vhost": scene.vhost, "name": QUEUE}
    shown = post(scene, "queue.purge", {**body, "dry_run": True}).json()["preview"]["messages"]
    return shown, lambda: post(scene, "queue.purge", {**body, "expected_messages": shown})


def policy_page(scene: Scene, key: str, value: str):
    query = {"vhost": scene.vhost, "name": "cap", "pattern": f"^{QUEUE}$", "key": key, "value": value}
    page = Page(scene.client.post(f"/brokers/{scene.broker.pk}/policy/edit", query))
    return confirm_page(page, "Save policy cap")


def fill_to_a_limit(scene: Scene):
    scene.rabbit.api("PUT", f"policies/{scene.vhost}/cap", {**LIMIT, "definition": {"max-length": 50}})


def publish_by_token(scene: Scene):
    url, body = f"/brokers/{scene.broker.pk}/queues/{scene.vhost}/{QUEUE}/publish", {"messages": [{"body": "new"}] * 40}
    shown = scene.api.call("POST", url, {**body, "dry_run": True}).json()["preview"]
    return shown["messages"], lambda: scene.api.call("POST", url, {**body, "confirmation": shown["confirmation"]})


def count_original_messages(scene: Scene) -> int:
    with scene.rabbit.connect(scene.vhost) as connection:
        channel = connection.channel()
        return sum(channel.basic_get(QUEUE)[2] != b"new" for _ in range(scene.count()))


def policy_form(scene: Scene):
    entered = {"name": "cap", "pattern": f"^{QUEUE}$", "definition": json.dumps({"max-length": 2})}
    return confirm_page(open_form(scene, "policy.set").press("Set policy", **entered), "Save policy cap")


def hide_a_limit(scene: Scene, path: str = "policies"):
    """Put a policy with a low limit below one with a high limit."""
    scene.rabbit.api("PUT", f"{path}/{scene.vhost}/high", NO_LIMIT)
    scene.rabbit.api("PUT", f"{path}/{scene.vhost}/low", LIMIT)


def raise_a_limit(scene: Scene):
    scene.rabbit.api("PUT", f"policies/{scene.vhost}/cap", LIMIT)
    values = {"vhost": scene.vhost, "name": "cap", "pattern": LIMIT["pattern"], "definition": {"max-length": 1000}}
    assert post(scene, "policy.set", values).json()["undoable"]


def declare_in_warren(scene: Scene):
    scene.rabbit.api("DELETE", f"queues/{scene.vhost}/{QUEUE}")
    assert post(scene, "queue.declare", {"vhost": scene.vhost, "name": QUEUE}).json()["undoable"]


def get_first_audit_entry_id(scene: Scene) -> int:
    return scene.broker.audit_entries.filter(action__in=["policy.set", "queue.declare"]).get().pk


def undo_page(scene: Scene):
    page = Page(scene.client.post(f"/brokers/{scene.broker.pk}/operations/{get_first_audit_entry_id(scene)}/undo"))
    return confirm_page(page, "Undo this change")


def poll(scene: Scene):
    scene.fixture("read")(scene.broker)
    scene.fixture("tick")(scene.broker)


def bulk(scene: Scene, operation: str, button: str):
    url = f"/brokers/{scene.broker.pk}/queues/chosen?vhost={scene.vhost}"
    return confirm_page(Page(scene.client.post(url, {"operation": operation, "all": "1"})), button)


def bulk_job(scene: Scene):
    """Confirm at once, so that the messages arrive between the confirmation and the job's own count."""
    shown, confirm = bulk(scene, "queue.purge", "Purge 1 queue")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(step_report, "AT_ONCE", 0)
        confirm()
    return shown, lambda: [run_job_inline(job) for job in Job.objects.filter(state__in=LIVE)]


def make_quorum(scene: Scene):
    scene.rabbit.api("DELETE", f"queues/{scene.vhost}/{QUEUE}")
    scene.rabbit.api("PUT", f"queues/{scene.vhost}/{QUEUE}", {"durable": True, "arguments": {"x-queue-type": "quorum"}})


def count_after_policy(scene: Scene) -> int:
    """Count twice, because a queue applies a new policy shortly after the API call returns.

    Counting goes through the same queue process, so the second count reflects the policy.
    """
    scene.count()
    return scene.count()


class Client:
    """A client with its own user, whose connection owns the exclusive queue `orders`."""

    def connect(self, scene: Scene):
        rabbit = scene.rabbit
        self.user = f"client-{scene.vhost}"
        rabbit.api("DELETE", f"queues/{scene.vhost}/{QUEUE}")
        rabbit.api("PUT", f"users/{self.user}", {"password": "secret", "tags": ""})
        scene.fixture("request").addfinalizer(lambda: rabbit.delete_user(self.user))
        rabbit.api("PUT", f"permissions/{scene.vhost}/{self.user}", dict.fromkeys(("configure", "write", "read"), ".*"))
        amqp = urlsplit(rabbit.amqp)
        url = f"amqp://{self.user}:secret@{amqp.hostname}:{amqp.port}/{scene.vhost}"
        self.connection = pika.BlockingConnection(pika.URLParameters(url))
        self.connection.channel().queue_declare(QUEUE, exclusive=True)

        def owner():
            queue = rabbit.api("GET", f"queues/{scene.vhost}/{QUEUE}")
            return (queue.get("owner_pid_details") or {}).get("name")

        self.name = wait_until(owner, 60, "RabbitMQ reports the queue's owner")
        wait_until(lambda: rabbit.api("GET", f"connections/{quote(self.name)}", expect=(404,)), 60, "and lists it")

    def count(self, scene: Scene) -> int:
        """Return the exclusive queue's depth, or 0 once the connection is closed.

        RabbitMQ deletes the queue shortly after closing the connection.
        """
        try:
            return self.connection.channel().queue_declare(QUEUE, passive=True).method.message_count
        except pika.exceptions.AMQPError:
            return 0


def start_blocked_shovel(scene: Scene):
    """Start a shovel that reads the auto-delete queue `orders`, and whose target rejects everything."""
    api, vhost = scene.rabbit.api, scene.vhost
    scene.rabbit.skip_without("rabbitmq_shovel_management")
    api("DELETE", f"queues/{vhost}/{QUEUE}")
    api("PUT", f"queues/{vhost}/{QUEUE}", {"durable": True, "auto_delete": True})
    api(
        "PUT",
        f"queues/{vhost}/full",
        {"durable": True, "arguments": {"x-max-length": 0, "x-overflow": "reject-publish"}},
    )
    ends = {"src-uri": f"amqp:///{vhost}", "src-queue": QUEUE, "dest-uri": f"amqp:///{vhost}", "dest-queue": "full"}
    api("PUT", f"parameters/shovel/{vhost}/{vhost}", {"value": {**ends, "src-prefetch-count": 1}})

    def is_listed():
        return sum(row["vhost"] == vhost for row in api("GET", "connections")) >= 2

    wait_until(lambda: is_listed() and api("GET", f"consumers/{vhost}"), 60, "the shovel consumes")


def count_with_unacked(scene: Scene) -> int:
    queues = scene.rabbit.api("GET", f"queues/{scene.vhost}?disable_stats=true&enable_queue_totals=true")
    return sum(queue.get("messages") or 0 for queue in queues if queue["name"] == QUEUE)


def shovel_case(operation: str, **values) -> Case:
    preview = by_token(operation, name=lambda scene: scene.vhost, **values)
    return Case(
        operation,
        OPERATION,
        preview,
        start_blocked_shovel,
        count=count_with_unacked,
        operations=(operation,),
        slow=True,
    )


OPERATION, BULK, UNDO = DestructiveAction.OPERATION, DestructiveAction.BULK_OPERATION, DestructiveAction.UNDO
CLIENT = Client()
policy_case = partial(Case, count=count_after_policy)
client_case = partial(Case, kind=OPERATION, prepare=CLIENT.connect, count=CLIENT.count, slow=True)
CASES = [
    Case(
        "purge form",
        OPERATION,
        lambda scene: confirm_page(open_form(scene, "queue.purge", name=QUEUE), f"Purge {QUEUE}"),
        operations=("queue.purge",),
    ),
    Case(
        "delete form, quorum queue",
        OPERATION,
        lambda scene: confirm_page(open_form(scene, "queue.delete", name=QUEUE), f"Delete {QUEUE}"),
        prepare=make_quorum,
        slow=True,
        operations=("queue.delete",),
    ),
    Case("purge API, expected count", OPERATION, by_count),
    Case("delete API, token", OPERATION, by_token("queue.delete", name=QUEUE)),
    policy_case("policy form", OPERATION, policy_form, operations=("policy.set",)),
    policy_case("policy page, max-length", OPERATION, partial(policy_page, key="max-length", value="2")),
    policy_case(
        "policy page, max-length-bytes", OPERATION, partial(policy_page, key="max-length-bytes", value="25"), slow=True
    ),
    policy_case(
        "delete a policy that hides a limit",
        OPERATION,
        lambda scene: confirm_page(open_form(scene, "policy.delete", name="high"), "Delete high"),
        prepare=hide_a_limit,
        operations=("policy.delete",),
    ),
    policy_case(
        "set an operator policy",
        OPERATION,
        by_token("operator_policy.set", name="cap", pattern=QUEUE, definition={"max-length": 2}, apply_to="queues"),
        operations=("operator_policy.set",),
    ),
    policy_case(
        "delete an operator policy",
        OPERATION,
        by_token("operator_policy.delete", name="high"),
        prepare=partial(hide_a_limit, path="operator-policies"),
        operations=("operator_policy.delete",),
    ),
    policy_case(
        "set a policy as a parameter",
        OPERATION,
        by_token("parameter.set", component="operator_policy", name="cap", value=LIMIT),
        operations=("parameter.set",),
    ),
    policy_case(
        "delete a policy as a parameter",
        OPERATION,
        by_token("parameter.delete", component="operator_policy", name="high"),
        prepare=partial(hide_a_limit, path="operator-policies"),
        operations=("parameter.delete",),
    ),
    client_case(
        "close a connection",
        preview=by_token("connection.close", name=lambda _: CLIENT.name),
        operations=("connection.close",),
    ),
    client_case(
        "delete a user", preview=by_token("user.delete", name=lambda _: CLIENT.user), operations=("user.delete",)
    ),
    shovel_case("shovel.delete"),
    shovel_case("shovel.restart"),
    shovel_case("shovel.declare", target_queue="other"),
    Case("publish", DestructiveAction.PUBLISH, publish_by_token, fill_to_a_limit, count=count_original_messages),
    Case("bulk delete", BULK, partial(bulk, operation="queue.delete", button="Delete 1 queue"), prepare=poll),
    Case("bulk purge in a job", BULK, bulk_job, prepare=poll),
    policy_case("undo a raised limit", UNDO, undo_page, prepare=raise_a_limit),
    Case(
        "undo a declaration by API", UNDO, by_token("undo", entry=get_first_audit_entry_id), prepare=declare_in_warren
    ),
]
