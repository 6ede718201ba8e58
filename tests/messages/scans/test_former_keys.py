"""Tests that the group keys of earlier releases select their successors."""

from __future__ import annotations

import json

import pytest

from brokers.messages.archive import archiving
from brokers.messages.content.reading import ContentReader
from brokers.messages.models import ArchivedMessage
from brokers.messages.replay.spec import MessageSelection, Target
from dashboard.accounts.models import Role
from tests.brokers.messages.test_messages_api import call, shop
from tests.brokers.rabbitmq.libraries.samples import Sample, build_deaths
from tests.messages.pages.test_queue_page import client_of
from tests.support.builders import make_user
from tests.support.cases import all_cases
from tests.support.messages.archive import find_ids
from tests.support.messages.dead_letters import enqueue_replay, run_job_inline
from tests.support.messages.scans import scan_queue
from tests.support.warren.pages import Page

__all__ = ["call", "shop"]

# Warren 1.0 gave this key to every message that was rejected in `work` without an error.
KEY = "0700c86f03c576a16b0d1e67bbe6b40d"
TASKS = [json.dumps({"queue_name": "work", "actor_name": name, "options": {}}).encode() for name in "aaab"]
WOLVERINE = {"exception-type": "Timeout", "exception-stack": "", "failed-at": "1"}
SPRING = {"x-original-exchange": "invoices", "x-original-routingKey": "invoice"}
# The headers of messages that are now grouped differently, and the keys that Warren 1.1 computed.
REGROUPED = [
    ({"MT-Reason": "dead-letter"}, "b112e5f69a18596eef166c95dede7486"),
    (
        WOLVERINE | {"original-destination": "rabbitmq://queue/work?consumer=1"},
        "41238b6e19efb7203dc81f0e65e0d8ac",
    ),
    (SPRING | build_deaths(("carts", "rejected"), ("carts.dlq", "expired")), "49c13fe305fcdb6e44d7b5a3550abf03"),
    (build_deaths(("work", "expired"), ("error.work", "rejected")), "c5af42c3486010519c8121324ffa0c1f"),
    (
        {"x-exception-message": "Retry policy for operation 'a'", "x-exception-stacktrace": "a.BException: Slow"},
        "a5f122901e5629e534cd0592e27e58e5",
    ),
]


def replay_group(here, vhost, key, **settings):
    select = MessageSelection(groups=(key,))
    run_job_inline(enqueue_replay(here, vhost, select=select, target=Target("queue", queue="work"), **settings))


@all_cases(("headers", "key"), REGROUPED)
def test_key_of_1_1_selects_its_messages(headers, key):
    content = ContentReader().read(Sample("", headers).message)
    assert content.is_in_groups({key: 3})
    assert not content.is_in_groups({key: 4})


@pytest.mark.slow
def test_key_of_1_0_selects_its_successors(here, vhost, shop, call):
    shop.dead_letter([b'{"error": "Unrelated"}', *TASKS])
    scan_queue(here, vhost)
    path = f"/queues/VHOST/dead/failure-groups/{KEY}"
    group = call("GET", path)[1]
    assert (group["key"], group["count"], len(group["successors"])) == (KEY, 4, 2)
    assert len(call("GET", f"/queues/VHOST/dead/scan/messages?group={KEY}")[1]["items"]) == 4
    assert call("GET", f"/queues/VHOST/dead/failure-groups/{'0' * 32}")[0] == 404
    call("PATCH", path, {"silenced": True})
    assert {one.key for one in here.failure_groups.filter(silenced=True)} == set(group["successors"])
    client = client_of(make_user("a", Role.ADMINISTRATOR))
    page = Page.open(client, f"/brokers/{here.pk}/dead-letters/group?vhost={vhost}&name=dead&group={KEY}")
    assert "split into 2 groups" in page.text
    assert "4 messages" in page.follow("Replay 4…").text

    replay_group(here, vhost, KEY, first=2)
    assert shop.bodies("work") == TASKS[:2]
    archiving.archive_messages(here, vhost, "dead", 100, "ada")
    assert len(call("GET", f"/inbox?vhost=VHOST&queue=dead&group={KEY}")[1]["items"]) == 2
    replay_group(here, vhost, KEY, first=1, from_archive=True)
    assert shop.bodies("work") == TASKS[2:3]
    # A current key also selects a message that 1.0 archived.
    ArchivedMessage.objects.filter(pk__in=find_ids(TASKS[3])).update(group_key=KEY)
    assert len(call("GET", f"/inbox?vhost=VHOST&queue=dead&group={group['successors'][1]}")[1]["items"]) == 1
    replay_group(here, vhost, group["successors"][1], from_archive=True)
    assert shop.bodies("work") == TASKS[3:]


@pytest.mark.slow
def test_key_that_is_still_in_use_selects_only_its_own_group(here, vhost, shop):
    shop.dead_letter([*TASKS, b"plain"])
    for expected in ([b"plain"], []):
        scan_queue(here, vhost)
        replay_group(here, vhost, KEY)
        assert shop.bodies("work") == expected
