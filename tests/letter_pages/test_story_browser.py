"""The hour on call in a real browser: a dead-letter queue with letters of 12 kinds, each dealt with in its own way."""

from __future__ import annotations

import re

import pytest
from playwright.sync_api import Locator, Page, expect

from brokers.messages.replay.dry_run import EXAMINED_AT_MOST
from tests.support.brokers import TestBroker
from tests.support.browser import sign_in_page, wait_for_dead_letter_queue
from tests.support.dashboard_server import DashboardServer
from tests.support.letters import KINDS, pile_up

pytestmark = [pytest.mark.browser, pytest.mark.timeout(900)]

# More than a dry run of all letters reads. The story was tried with 40,000 too.
OF_EACH = EXAMINED_AT_MOST // len(KINDS) + 20
ALL = OF_EACH * len(KINDS)
JOB_MS = 120_000


class Person:
    """Clicks, and counts it."""

    def __init__(self, page: Page) -> None:
        self.page, self.clicks = page, 0

    def click(self, what: Locator) -> None:
        self.clicks += 1
        what.click()

    def starts(self, button: str) -> None:
        """Start what the dry run was of; `button` says what it does, and to how many."""
        self.click(self.page.get_by_role("button", name=button, exact=True))
        expect(self.page.locator("h1 .badge")).to_have_text("Done", timeout=JOB_MS)


def test_letters_of_twelve_kinds_are_dealt_with_in_twelve_clicks(
    shop_dashboard: DashboardServer, any_broker: TestBroker, page: Page, vhost: str
) -> None:
    pile = pile_up(any_broker, vhost, OF_EACH)
    person, depth = Person(page), page.locator("h1 .badge")
    groups = page.locator(".tbl--groups tbody tr")
    sign_in_page(page, shop_dashboard)
    address = f"{shop_dashboard.url}/brokers/1/dead-letters/queue?vhost={vhost}&name=dead"
    wait_for_dead_letter_queue(page, address)
    page.goto(address)

    # What is there?
    person.click(page.get_by_role("button", name=f"Peek at {ALL:,}"))
    expect(groups).to_have_count(len(KINDS))
    expect(groups.first).to_contain_text(f"{OF_EACH:,}")
    expect(depth).to_have_text(f"{ALL:,} messages")

    # One letter only lacks a customer.
    person.click(page.get_by_role("button", name="Edit…").first)
    page.get_by_label("Body").fill('{"customer": "c-1"}')
    person.click(page.get_by_role("button", name="Publish", exact=True))
    person.click(page.get_by_role("link", name="Done", exact=True))

    # One group can go back to the queue in which it died, and to no other.
    away = groups.filter(has_text="ProviderTimeout").filter(has_text="payments")
    person.click(away.get_by_role("link", name="Replay…"))
    expect(page.get_by_text(f"{OF_EACH:,} will be sent to queue payments")).to_be_visible()
    person.starts(f"Replay {OF_EACH:,} messages")
    assert pile.count("payments") == OF_EACH + 1
    assert pile.count("audit") == ALL

    # One is worth nothing.
    person.click(page.get_by_role("link", name=f"Peek at {ALL - OF_EACH:,} remaining"))
    expect(groups).to_have_count(len(KINDS) - 1)
    person.click(groups.filter(has_text="UnsupportedCurrency").first.get_by_role("link", name="Delete…"))
    page.get_by_label(re.compile("^Type dead")).fill("dead")
    person.starts(f"Delete {OF_EACH:,} messages")

    # The others can wait.
    left = ALL - 2 * OF_EACH
    person.click(page.get_by_role("link", name=f"Peek at {left:,} remaining"))
    expect(groups).to_have_count(len(KINDS) - 2)
    person.click(page.get_by_role("button", name=f"Archive {left:,}"))
    expect(depth).to_have_text("Done", timeout=JOB_MS)
    assert pile.count("dead") == 0
    assert person.clicks <= 12
    pile.close()
