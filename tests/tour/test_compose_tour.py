"""Follows docs/guides/start/tour.md on the Compose demo. The tests run in the tour's order."""

import re
import shlex

import pytest
from playwright.sync_api import expect

from dashboard.core.config.data_folder import BASE_DIR
from tests.support.warren.browser import TIMEOUT_MS

pytestmark = [pytest.mark.slow, pytest.mark.browser, pytest.mark.timeout(1200)]
PASSWORD = r"with the password (\S+)"
ALERT = r"'payments-oncall': 'Critical: High payment lag .* (http[^\s']+)"
QUEUE = "/brokers/1/queue?vhost=shop&name=payments.capture"


@pytest.fixture(scope="module")
def page(browser, demo):
    password = demo.wait_for_log(PASSWORD)[1]
    page = browser.new_page(base_url=demo.url, viewport={"width": 1440, "height": 1000}, reduced_motion="reduce")
    page.set_default_timeout(TIMEOUT_MS)
    page.goto("/")
    page.fill("[name=username]", "admin")
    page.fill("[name=password]", password)
    page.keyboard.press("Enter")
    page.wait_for_selector("#scope-broker")
    return page


@pytest.fixture(autouse=True)
def _save_last_page(page, tmp_path):
    yield
    page.screenshot(path=tmp_path / "page.png")
    (tmp_path / "page.txt").write_text(page.locator("body").aria_snapshot())


def click(page, name, within="body"):
    """Click the first link or button whose name starts with `name`."""
    page.wait_for_load_state()
    area, pattern = page.locator(within), re.compile(f"^{name}")
    area.get_by_role("link", name=pattern).or_(area.get_by_role("button", name=pattern)).first.click()


def open_section(page, name):
    page.goto(page.get_by_role("navigation", name="Main").get_by_role("link", name=name).first.get_attribute("href"))


def see(page, *texts):
    for text in texts:
        expect(page.locator("main")).to_contain_text(text)


def test_1_overview(page, demo):
    demo.wait_for_log("Notification to")
    page.goto("/brokers/1")
    see(page, "orders.export", "/s published")
    expect(page.locator("#live-state")).to_have_text("Live")
    click(page, "Vhost")
    page.get_by_role("banner").get_by_text("shop", exact=True).click()
    page.wait_for_url(re.compile("vhost=shop"))
    for section in ("Queues", "Dashboards", "Overview"):
        open_section(page, section)
        expect(page.get_by_role("button", name="Vhost shop")).to_be_visible()
    expect(page.locator(".js-plotly-plot")).to_have_count(3)
    expect(page.get_by_role("button", name="this history was generated")).to_have_count(3)


def test_2_incident(page, demo):
    link = demo.wait_for_log(ALERT)[1]
    assert link.startswith(demo.url)
    open_section(page, "Problems")
    see(page, "High payment lag", "orders.export")
    expect(page.locator("main")).not_to_contain_text(re.compile("Prometheus|WARREN_TRUSTED_ORIGINS"))
    page.goto(link)
    see(page, "Payments", "Runbook", "Deploy: capture-worker 2.15.0", "delivery-limit 20 → 10")
    click(page, "Acknowledge")
    see(page, "Acknowledged by admin")
    click(page, "Undo: Policy payments-quorum")
    with page.expect_response(lambda response: response.request.method == "POST"):
        click(page, "Undo this change")
    expect(page.locator("dialog[open]")).to_have_count(0)
    page.goto(QUEUE.replace("?", "/activity?"))
    see(page, "delivery-limit 10 → 20", "Consumers reconnected with capture-worker 2.15.0")
    page.goto(QUEUE)
    see(page, "Usually")
    expect(page.get_by_role("region", name="Consumers")).to_contain_text("2.15.0")
    expect(page.get_by_role("button", name="Deploy: capture-worker 2.15.0").first).to_be_visible()


def test_3_palette(page):
    page.goto(QUEUE)
    click(page, "Favorite", "main")
    expect(page.get_by_role("navigation", name="Main")).to_contain_text("payments.capture")
    page.keyboard.press("Control+k")
    page.keyboard.type("purge orders")
    page.locator("#palette-options").get_by_text("orders.export").first.click()
    expect(page.locator("dialog[open]").last).to_contain_text(re.compile(r"\d (ready )?messages"))
    click(page, "Cancel", "dialog[open]")


def test_4_refunds_are_decoded_and_masked(page):
    open_section(page, "Dead letters")
    page.get_by_role("row").filter(has_text="shop.payments.Refund").get_by_role("link").first.click()
    see(page, "Sample messages", "amount_cents", "masked")
    assert not re.search(r"customer\d+@", page.content())


@pytest.mark.parametrize(
    ("group", "outcome"),
    [
        ("ProviderUnavailableError", r"none failed again|(?<!not yet) processed"),
        ("UnsupportedCurrencyError", r"(\d+) of \1 failed again"),
    ],
)
def test_4_replay(page, group, outcome):
    open_section(page, "Dead letters")
    click(page, group)
    see(page, "Sample messages")
    click(page, r"Replay \d")
    expect(page.locator("dialog[open]")).to_contain_text("payments.payout")
    if group == "ProviderUnavailableError":
        page.get_by_label("No, or its user may write there").check()
    click(page, r"Replay \d", "dialog[open]")
    expect(page.locator(".replay__result h2")).to_contain_text(re.compile(outcome))


def test_5_topology(page):
    page.goto("/brokers/1/topology?vhost=shop")
    page.get_by_role("combobox", name="Exchange").fill("payments")
    page.get_by_role("textbox", name="Routing key").fill("capture.card")
    click(page, "Trace")
    see(page, "Routed to 2 queues")
    # The second refresh starts after the first has been applied.
    for _ in range(2):
        page.wait_for_event("request", lambda request: "x-refresh" in request.headers)
    assert page.get_by_text("Update failed").is_hidden()


def test_6_alert_rule(page):
    open_section(page, "Alert rules")
    click(page, "New rule")
    see(page, "Backtest")
    expect(page.locator("main [name=vhost]")).to_have_value("shop")


def test_7_access(page):
    open_section(page, "Access")
    click(page, "Recommendations")
    click(page, "Edit…")
    page.get_by_label("Write", exact=True).fill("^orders$")
    click(page, "Preview")
    click(page, "Apply 1 change")
    expect(page.locator("h1 .badge")).to_have_text("Applied")
    open_section(page, "Settings")
    click(page, "Audit log")
    see(page, "stock-import", "payments-quorum", "payments.payout.dlq")
    page.goto("/brokers/1/access/usage")
    expect(page.get_by_role("row").filter(has_text="Collecting")).to_have_count(4)


def test_8_commands(demo):
    commands = re.findall(r"^warren .+", (BASE_DIR / "docs/guides/start/tour.md").read_text(), re.MULTILINE)
    route, findings = (demo.compose("exec", "-T", "warren", *shlex.split(command)) for command in commands)
    assert "payments.capture" in route
    assert "mailer" in findings
    assert not re.search("Traceback|Skipped a step", demo.read_log())


def test_new_containers_keep_the_data_and_repeat_the_incident(page, demo):
    password = demo.wait_for_log(PASSWORD)[1]
    page.goto("about:blank")
    demo.compose("down")
    demo.compose("up", "--detach")
    assert demo.wait_for_log(PASSWORD)[1] == password
    demo.wait_for_log(ALERT)
    page.goto(QUEUE)
    see(page, "High payment lag", "Usually")
    expect(page.get_by_role("region", name="Consumers")).to_contain_text("2.15.0")
