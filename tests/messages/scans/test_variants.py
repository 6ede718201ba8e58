"""A group shows its variants, and any field can split it. Each part can be acted on."""

import json
from collections import Counter

import pytest
from hypothesis import given
from hypothesis import strategies as st

from brokers.messages.index.variants import VariantFinder, hide_words
from brokers.messages.jobs.archive import archiving
from tests.messages.pages.test_queue_page import build_queue_url
from tests.support.messages.scans import publish_failures, run_replay_job, scan_queue
from tests.support.warren.pages import Page


def find_variants(texts):
    finder = VariantFinder()
    finder.learn((0, text) for text in texts)
    hidden = finder.choose_hidden_words().get(0, {})
    return Counter(hide_words(text, hidden) for text in texts)


def test_codes_split_a_group_but_ids_do_not():
    texts = [f"POST /orders/{number} returned {(400, 400, 503)[number % 3]}" for number in range(900)]
    assert find_variants(texts) == {"POST /orders/… returned 400": 600, "POST /orders/… returned 503": 300}
    assert find_variants(["'sku'"] * 999 + ["'currency'"]) == {"'sku'": 999, "'currency'": 1}
    assert find_variants(["No user 0"] * 50 + [f"No user {n}" for n in range(1, 400)]) == {
        "No user 0": 50,
        "No user …": 399,
    }


@given(st.lists(st.text("ab1' .", max_size=8), max_size=30))
def test_every_message_has_one_variant(texts):
    assert find_variants(texts).total() == len(texts)


@pytest.mark.slow
@pytest.mark.parametrize("is_archived", [False, True])
def test_one_variant_can_be_replayed(here, vhost, shop, admin, is_archived):
    shop.take("dead")
    codes = [400] * 60 + [401] * 10 + [503] * 30
    publish_failures(
        shop, [(f"AxiosError: Request failed with status code {code}", [code, n]) for n, code in enumerate(codes)]
    )
    archiving.archive_messages(here, vhost, "dead", 100, "sam") if is_archived else scan_queue(here, vhost)
    overview = Page.open(admin, "/dead-letters")
    assert "3 variants" in overview.text
    assert "status code 503" not in overview.text
    group = overview.follow("AxiosError")
    assert "code 400 60 60% Request failed with status code 503 30 30%" in group.text
    assert "60 × Request failed with status code 400" in group.follow("Delete 100…").text
    group.follow("Request failed with status code 503").follow("Replay 30…").press("Replay 30 messages")
    run_replay_job()
    assert [json.loads(body) for body in shop.bodies("work")] == [[503, n] for n in range(70, 100)]
    assert "2 variants" in Page.open(admin, "/dead-letters").text


@pytest.mark.gate
def test_messages_can_be_grouped_by_any_field(here, vhost, shop, admin):
    publish_failures(shop, [("Timeout", {"tenant": f"t-{min(number, 299)}"}) for number in range(302)])
    scan_queue(here, vhost)
    url = build_queue_url(here, vhost) + "&by=body.tenant"
    page = Page.open(admin, url)
    assert "(no value) 9 3% t-299 3 <1% t-0 1" in page.text
    assert "Replay 9…" in page.follow("(no value)").links
    assert "Replay 1…" in Page.open(admin, url + "&page=16").follow("t-298").links
    counted = admin.get(f"/api/v1/brokers/{here.pk}/queues/{vhost}/dead/scan/values?by=body.tenant").json()
    assert (counted["total"], counted["items"][1]) == (301, {"value": "t-299", "count": 3})
