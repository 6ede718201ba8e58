"""A change that deletes messages or takes a dead-letter route away needs consent. One that keeps a route doesn't."""

import pytest

from tests.support.rabbitmq.versions import parse_version
from tests.support.warren.pages import Page, signed_in

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]
TTL = {"name": "ttl", "pattern": "^orders$", "priority": 5, "definition": {"message-ttl": 3_600_000}}


def test_policy_set_through_the_api_deletes_nothing_without_consent(site):
    site.declare("orders", 200)
    policy = {"name": "cap", "pattern": "^orders$", "definition": {"max-length": 10}}
    answer = site.run("policy.set", **policy)
    assert site.count("orders") == 200
    assert answer.status_code == 409
    assert "“orders”: 200 ready. The new max-length is 10." in answer.json()["detail"]
    assert "set `expected_messages` to 190." in answer.json()["detail"]
    assert site.run("policy.set", **policy, expected_messages=190).json()["deleted_messages"] == 190
    assert site.count("orders") == 10


@pytest.mark.parametrize("messages", [0, 20])
def test_policy_set_through_the_api_keeps_the_dead_letter_route_without_consent(site, messages):
    site.add_dead_letter_route(messages)
    answer = site.run("policy.set", **TTL)
    site.assert_rejected_message_arrives()
    assert answer.status_code == 409
    assert site.run("policy.set", **TTL, expected_messages=0).status_code == 409

    preview = site.run("policy.set", **TTL, dry_run=True).json()["preview"]
    assert (
        preview["summary"] == "1 queue on shop will lose a dead-letter route, and drop rejected and expired messages."
    )
    assert [(loss["name"], loss["messages"]) for loss in preview["losses"]] == [("orders", messages)]
    assert site.run("policy.set", **TTL, expected_messages=preview["messages"]).json()["deleted_messages"] == 0
    assert site.get("policies", "ttl")


def test_policy_that_leads_dead_letters_nowhere_is_refused(site):
    site.add_dead_letter_route()
    site.bind("direct", "direct", "dead", "failed")
    for priority, definition in (
        (5, {"dead-letter-exchange": "absent"}),
        (5, {"dead-letter-exchange": "direct"}),
        (5, {"dead-letter-exchange": "direct", "dead-letter-routing-key": "typo"}),
        # RabbitMQ may pick either of two policies with the same priority.
        (0, TTL["definition"]),
    ):
        assert site.run("policy.set", **{**TTL, "priority": priority, "definition": definition}).status_code == 409
    site.assert_rejected_message_arrives()


def test_ttl_on_a_queue_with_retries_needs_consent_before_rabbitmq_4(site):
    site.declare("orders.retry.1")
    site.bind("orders.retry", "fanout", "orders.retry.1")
    site.bind("orders.retry.steps", "fanout", "orders.retry.1")
    retry = {"dead-letter-exchange": "orders.retry"}
    site.set_policy("ttl", "^orders$", retry)
    site.declare("orders", 3)
    assert site.run("policy.set", **{**TTL, "definition": retry}).status_code == 200
    answer = site.run("policy.set", **{**TTL, "definition": retry | TTL["definition"]})
    is_old = parse_version(site.rabbit.version) < (4,)
    assert (answer.status_code, "retried messages" in answer.text) == (409 if is_old else 200, is_old)


def test_changes_that_keep_a_route_need_no_consent(site):
    site.add_dead_letter_route()
    site.declare("second")
    site.bind("direct", "direct", "second", "failed")
    site.bind("dlx", "fanout", "second")
    assert site.run("policy.set", **{**TTL, "priority": -1}).status_code == 200
    assert site.run("queue.delete", name="dead").status_code == 200
    site.assert_rejected_message_arrives(target="second")
    moved = {"dead-letter-exchange": "direct", "dead-letter-routing-key": "failed"}
    assert site.run("policy.set", **{**TTL, "name": "moved", "definition": moved}).status_code == 200
    assert site.run("exchange.delete", name="dlx").status_code == 200
    site.assert_rejected_message_arrives(target="second")
    assert site.run("queue.delete", name="orders").status_code == 200
    assert site.run("queue.delete", name="second").status_code == 200


def test_refusal_names_the_count_that_confirms_a_deletion(site):
    site.add_dead_letter_route(20)
    site.fill("dead", 60)
    assert "set `expected_messages` to 80." in site.run("queue.delete", name="dead").json()["detail"]
    assert site.run("queue.delete", name="dead", expected_messages=80).status_code == 200


def test_refusal_explains_that_reject_publish_doesnt_protect_a_classic_queue(site):
    site.declare("orders", 5)
    policy = {**TTL, "definition": {"max-length": 2, "overflow": "reject-publish"}}
    assert "even with reject-publish" in site.run("policy.set", **policy).json()["detail"]
    assert site.run("policy.set", **policy, expected_messages=3).status_code == 200
    assert site.count("orders") == 2


def test_route_of_only_some_messages_counts(site):
    site.declare("orders", dead_letter_exchange="dlx")
    site.bind("events", "topic", "orders", "#")
    for kind in ("paid", "sent"):
        site.declare(kind)
        site.bind("dlx", "topic", kind, f"{kind}.*")
    answer = site.run("binding.delete", source="dlx", destination="paid", routing_key="paid.*")
    assert "Dead letters with routing key “paid.*” will reach no queue from dlx." in answer.json()["detail"]


def test_route_through_a_headers_exchange_or_an_alternate_exchange_counts(site):
    for queue in ("paid", "sent"):
        site.declare(queue)
        site.bind("headers", "headers", queue, state=queue)
    site.declare("orders", dead_letter_exchange="headers")
    assert site.run("queue.delete", name="paid").status_code == 409

    site.declare("dead")
    site.bind("spare", "fanout", "dead")
    site.put("exchanges", "dlx", {"type": "direct"})
    site.put("policies", "spare", {"pattern": "^dlx$", "definition": {"alternate-exchange": "spare"}})
    site.declare("mails", dead_letter_exchange="dlx")
    assert site.run("policy.delete", name="spare").status_code == 409
    site.assert_rejected_message_arrives("mails")


def test_undo_that_removes_a_route_needs_consent(site):
    site.declare("orders", 3)
    site.declare("dead")
    site.bind("dlx", "fanout", "dead")
    entry = site.run("policy.set", **{**TTL, "definition": {"dead-letter-exchange": "dlx"}}).json()["entry"]
    assert site.post("operations/undo", {"entry": entry}).status_code == 409
    site.assert_rejected_message_arrives()
    assert site.post("operations/undo", {"entry": entry, "expected_messages": 3}).status_code == 200
    assert site.get("policies", "ttl") is None


def test_operator_policy_with_only_a_delivery_limit_needs_no_consent(site):
    site.declare("orders", 3, queue_type="quorum")
    site.set_policy("limit", "^orders$", {"delivery-limit": 1000}, kind="operator-policies")
    assert site.run("operator_policy.delete", name="limit").status_code == 200


def test_policy_page_reads_the_broker_and_keeps_a_numeric_routing_key(site):
    site.declare("orders")
    client, url = signed_in(site.user), f"/brokers/{site.broker.pk}/policy/edit"
    keys = {"key": ["dead-letter-exchange", "dead-letter-routing-key"], "value": ["absent", "404"]}
    fields = {"vhost": site.vhost, "name": "dlx", "pattern": "^orders$", **keys}
    preview = Page(client.get(url, fields)).text
    assert "1 queue without a policy will get dlx" in preview
    assert "Dead-letter exchange absent doesn’t exist" in preview
    client.post(url, fields)
    assert site.get("policies", "dlx")["definition"]["dead-letter-routing-key"] == "404"


def test_api_warns_about_a_missing_dead_letter_exchange(site):
    [warning] = site.run("policy.set", **{**TTL, "definition": {"dead-letter-exchange": "absent"}}).json()["warnings"]
    assert warning.startswith("Dead-letter exchange absent doesn’t exist")
