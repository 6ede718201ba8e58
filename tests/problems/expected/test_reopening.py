"""An expected problem is quiet, but hides nothing worse."""

import pytest
from msgspec.structs import replace

from brokers.core.severity import Severity
from brokers.findings.finding import Finding
from brokers.findings.silences.models import Silence
from brokers.polling.models import PollState
from dashboard.common.lists.page_builder import build_list_page
from dashboard.topology.lists.exchanges import EXCHANGES
from tests.alerts.rows import make_rule
from tests.support.builders import EVERYTHING
from tests.support.warren.detectors import store_findings
from tests.support.warren.pages import Page

MARK = "Silence"


@pytest.mark.gate
def test_a_second_publisher_reopens_expected_drops(shop, settings, clock):
    def list_rates_with_warning():
        page = build_list_page(EXCHANGES, EVERYTHING, EXCHANGES.query(), clock.now_ms)
        return [cell.text for cell in page.cells.values() if cell.state == "warning"]

    settings.PUBLIC_URL = "https://warren.example.org"
    shop.drop_rate = 20 / 60
    assert shop.wait(270) == ["Warning"]
    dialog = shop.open_dialog()
    assert shop.sent[0].expect_link.endswith(dialog.path.replace("/silence", "/expect"))
    assert "20 unroutable messages per minute" in dialog.text
    assert not Silence.expectations.exists()
    assert list_rates_with_warning() == ["0.3"]
    dialog.press(MARK)
    assert shop.list_problems() == list_rates_with_warning() == []
    assert shop.wait(120) == ["Ended"]
    assert "Silenced by olga" in shop.sent[0].text
    shop.drop_rate += 4
    assert shop.wait(150) == ["Warning"]
    assert "Worse than when it was silenced: it rose above 40 unroutable messages per minute" in shop.sent[0].text


@pytest.mark.slow
def test_a_level_near_the_upper_level_does_not_flap(shop):
    shop.drop_rate = 20 / 60
    shop.wait(150)
    dialog = shop.open_dialog()
    assert shop.api.status(dialog.path.replace("/silence", "/acknowledge"), "POST", {}) == 200
    dialog.press(MARK)
    shop.wait(120)
    sent = []
    for per_minute, seconds in ((45, 240), (35, 480), (45, 240)):
        shop.drop_rate = per_minute / 60
        sent += shop.wait(seconds)
    assert sent == ["Warning"]
    shop.drop_rate = 20 / 60
    assert shop.wait(540) == ["Ended"]


@pytest.mark.slow
def test_expected_drops_do_not_hide_a_dead_consumer(shop):
    shop.max_length = shop.ready = 50
    shop.publish_rate = 5
    assert shop.wait(150) == ["Critical"]
    shop.open_dialog().press(MARK)
    assert shop.wait(120) == ["Ended"]
    make_rule(measure="losing_messages", above=0, for_ms=0)
    assert shop.wait(180) == []
    assert (
        "Losing messages" not in Page.open(shop.client, f"/brokers/{shop.broker.pk}/queue", vhost="/", name="work").text
    )
    shop.consumers = 0
    assert shop.wait(180) == ["Warning"]
    assert "No consumers" in shop.sent[0].title
    Page.open(shop.client, "/silenced").press("End now")
    shop.wait(30)
    assert "losing_messages" in [one["code"] for one in shop.list_problems()]


@pytest.mark.slow
@pytest.mark.parametrize("when", ["once", "always"])
def test_an_expected_outage_does_not_hide_the_next_one(shop, when):
    shop.ready = 100
    shop.consumers = 0
    shop.wait(30)
    shop.open_dialog().press(MARK, when=when)
    assert shop.wait(180) == []
    shop.consumers = 1
    assert shop.wait(90) == []
    shop.consumers = 0
    assert shop.wait(180) == ["Warning"]


@pytest.mark.slow
def test_an_unreachable_broker_is_expected_until_it_responds(shop, clock):
    def fail_polls():
        clock.advance(120)
        PollState.objects.update(failures=5, failing_since_ms=clock.now_ms)

    shop.wait(30)
    fail_polls()
    shop.open_dialog().press(MARK)
    assert shop.list_problems() == []
    shop.wait(30)
    fail_polls()
    assert [one["code"] for one in shop.list_problems()] == ["unreachable"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("fields", "change"),
    [
        ({"is_event": True}, {}),
        ({"may_be_intended": True}, {"may_be_intended": False}),
        ({}, {"severity": Severity.CRITICAL}),
        ({"level": 1, "unit": "links down"}, {"level": 2}),
    ],
)
def test_a_changed_fault_or_a_later_event_notifies(shop, clock, fields, change):
    shop.wait(30)
    fault = Finding(code="odd", kind="vhost", vhost="/", name="/", severity=Severity.WARNING, title="Odd", **fields)
    store_findings(shop.broker, "timeouts", replace(fault, since_ms=clock.now_ms))
    shop.open_dialog().press(MARK)
    assert shop.wait(90) == []
    store_findings(shop.broker, "timeouts", replace(fault, since_ms=clock.now_ms, **change))
    assert shop.wait(180) == [change.get("severity", "warning").capitalize()]


@pytest.mark.slow
@pytest.mark.parametrize(("bursts", "sent"), [([3], []), ([500], ["Warning"]), ([1, 1, 1, 1], ["Warning"])])
def test_rare_or_brief_drops_are_reported(shop, bursts, sent):
    shop.dropped = 1
    received = shop.wait(90)
    for count in bursts:
        shop.dropped += count
        received += shop.wait(180)
    assert received + shop.wait(60) == sent
    [problem] = shop.list_problems("q=unroutable")
    assert f"dropped {sum(bursts)} messages" in problem["detail"]
