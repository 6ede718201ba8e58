"""A whole review in a browser, from its start to the printed report."""

import re
from pathlib import Path

import pytest
from playwright.sync_api import Page, expect

from tests.access.edits.conftest import BrokerSandbox
from tests.access.reviews.conftest import EVERYTHING
from tests.shell.test_accessibility_browser import find_axe_violations
from tests.support.warren.browser import sign_in_page

pytestmark = [pytest.mark.browser, pytest.mark.slow, pytest.mark.timeout(600)]
# The real listener is tested in test_real_clients.py. This stores what it would have recorded in 90 days.
STORE_USAGE = """
from brokers.core.clock import now_ms
from brokers.access.usage import coverage, store
from brokers.access.usage.models import CoveredPeriod, UsageState
UsageState.objects.get_or_create(broker_id=1)
for source in ("events", "channels"):
    period = dict(from_ms=now_ms() - 90 * 86_400_000, to_ms=now_ms() + 600_000)
    CoveredPeriod.objects.create(broker_id=1, source=source, **period)
batch = store.ActivityBatch()
for user, operation, kind, name in {uses!r}:
    client = user.rpartition("-")[0]
    for at_ms in (period["from_ms"], now_ms()):
        batch.add(store.ActivityKey(user, {vhost!r}, "connect", name="AMQP 0-9-1", client=client), at_ms, count=1)
    batch.add(store.ActivityKey(user, {vhost!r}, operation, kind, name), now_ms(), count=1)
store.save_batch(1, batch)
"""
FORGET_COVERAGE = """
from brokers.access.usage.models import CoveredPeriod
CoveredPeriod.objects.filter(source__in=("events", "channels")).delete()
"""


@pytest.fixture
def place(any_broker, shop_dashboard):
    place = BrokerSandbox(any_broker, None)
    yield place
    place.clean()
    shop_dashboard.manage("shell", "-c", FORGET_COVERAGE)


def test_user_can_complete_and_print_a_review(page: Page, place, shop_dashboard, complaints, tmp_path: Path):
    vhost = place.vhost("shop")
    users = worker, reports, legacy, checkout = [*map(place.user, ("capture", "reports", "legacy-import", "checkout"))]
    for exchange in ("orders", "payments", "payments.dlx", "unused"):
        place.real.api("PUT", f"exchanges/{vhost}/{exchange}", {"type": "topic", "durable": True})
    for queue, arguments in (("payments.capture", {"x-dead-letter-exchange": "payments.dlx"}), ("orders.export", {})):
        place.real.api("PUT", f"queues/{vhost}/{queue}", {"durable": True, "arguments": arguments})
    for user in users[:3]:
        place.permit(user, vhost, **EVERYTHING)
    place.permit(checkout, vhost, "^$", "^(orders|payments)$", "^$")
    uses = [(worker, "consume", "queue", "payments.capture"), (reports, "get", "queue", "orders.export")]
    uses += [(checkout, "publish", "exchange", name) for name in ("orders", "payments")]
    shop_dashboard.manage("shell", "-c", STORE_USAGE.format(uses=uses, vhost=vhost))
    dialog, violations = page.get_by_role("dialog"), []

    def choose(user, decision):
        page.get_by_role("group", name=f"Decision for {user}").get_by_role("link", name=decision).click()
        expect(dialog).to_contain_text(f"{decision} access for {user}")

    def save(comment, reviewed):
        dialog.get_by_label("Comment").fill(comment)
        dialog.get_by_role("button", name="Save decision").click()
        expect(page.get_by_text(f"{reviewed} of 5 users reviewed")).to_be_visible()

    sign_in_page(page, shop_dashboard)
    page.goto(f"{shop_dashboard.url}/brokers/1/access/reviews?vhost={vhost}")
    page.get_by_role("link", name="Start review").click()
    dialog.get_by_label("Name").fill("Q4 access review")
    dialog.get_by_role("button", name="Start review").click()
    expect(page.get_by_text("0 of 5 users reviewed")).to_be_visible()

    choose(worker, "Narrow")
    expect(dialog.get_by_label("Configure", exact=True)).to_have_value(re.compile("unused"))
    expect(dialog.get_by_role("row", name="Unverified")).to_contain_text("They may be on an error path")
    dialog.get_by_role("button", name="Strict pattern for configure").click()
    violations += find_axe_violations(page)
    save("The worker declares only its own queue.", 1)
    choose(reports, "Keep")
    dialog.get_by_role("button", name="Save decision").click()
    expect(dialog).to_contain_text("Explain why")
    complaints.found[:] = [one for one in complaints.found if "status of 422" not in one]
    save("Finance reads other queues at year end.", 2)
    choose(legacy, "Remove")
    save("The migration finished in July.", 3)
    for width in (360, 1440):
        page.set_viewport_size({"width": width, "height": 1150})
        page.screenshot(path=tmp_path / f"review-{width}.png", full_page=True)
    violations += find_axe_violations(page)
    page.get_by_role("button", name="Actions").click()
    page.get_by_role("link", name="Decide remaining entries").click()
    save("Checked with the owners.", 5)

    page.get_by_role("button", name="Apply 2 changes").click()
    expect(page.locator("h1")).to_contain_text("Not applied")
    assert place.row(worker, vhost) == EVERYTHING
    page.get_by_role("button", name="Apply 2 changes").click()
    expect(page.locator("h1 .badge")).to_have_text("Applied")
    names = ("payments.capture", "payments.dlx", "unused", "orders.export")
    allowed = {key: tuple(filter(re.compile(text).search, names)) for key, text in place.row(worker, vhost).items()}
    assert allowed == {"configure": names[:2], "write": names[:3], "read": names[:1]}
    assert place.row(legacy, vhost) is None

    page.get_by_role("link", name="Back to review").click()
    page.get_by_role("link", name="Close review").click()
    dialog.get_by_role("button", name="Close review").click()
    expect(page.locator("h1 .badge")).to_have_text("Closed")
    expect(page.get_by_role("group", name="Decision for")).to_have_count(0)
    page.get_by_role("button", name="Export report").click()
    page.get_by_role("link", name="Printable report").click()
    expect(page.get_by_role("group", name="Accepted risks")).to_contain_text("Finance reads other queues")
    expect(page.locator("footer")).to_contain_text("SHA-256")
    violations += find_axe_violations(page)
    # The printable width of A4 paper.
    page.emulate_media(media="print")
    page.set_viewport_size({"width": 703, "height": 1000})
    expect(page.get_by_role("button", name="Print")).to_be_hidden()
    page.screenshot(path=tmp_path / "report.png", full_page=True)
    assert page.locator(".tw").evaluate_all("all => all.every(one => one.scrollWidth <= one.clientWidth)")
    assert violations == []
