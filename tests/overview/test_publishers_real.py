"""Overview and the Publishers page agree with what real publishers count."""

import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from brokers.core.clock import now_ms
from dashboard.accounts.models import Role
from dashboard.accounts.rights import load_rights
from dashboard.common.metrics.facts import list_broker_states
from dashboard.connections.queries.publishers.page import PublishersPage, fetch_publishers_page
from tests.brokers.polling.conftest import Poll, read, register, tick
from tests.overview.publishing import Publishers
from tests.overview.test_charts import build_overview_view
from tests.support.builders import make_user
from tests.support.rabbitmq.local_cluster import LocalCluster
from tests.support.rabbitmq.versions import list_selected_versions
from tests.support.waiting import scale_timeout
from tests.support.warren.pages import signed_in

__all__ = ["read", "tick"]
pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True), pytest.mark.timeout(600)]
RATE = 5


@pytest.fixture(params=list_selected_versions() or [None])
def node(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[LocalCluster]:
    """A dedicated node, because the estimate uses broker-wide counters."""
    cluster = LocalCluster(tmp_path / "node", request.param)
    yield cluster
    cluster.stop()


def test_failures_lead_to_their_exchange_and_client(node: LocalCluster, tick: Poll, read: Poll) -> None:
    broker = node.start(1)
    vhost, other = broker.make_vhost(), broker.make_vhost()
    publishers, row = Publishers(broker, vhost), register(broker, prometheus=(broker.prometheus,))
    viewer, member = make_user(None, Role.VIEWER), make_user(None, (Role.VIEWER, row, vhost))

    def fetch_page() -> PublishersPage:
        return fetch_publishers_page(list_broker_states(load_rights(member), now_ms()), "")

    def poll_until(check: Callable[[], None]) -> None:
        deadline = time.monotonic() + scale_timeout(90)
        while time.monotonic() < deadline:
            tick(row)
            with suppress(AssertionError):
                return check()
            time.sleep(4)
        return check()

    def check_rates() -> None:
        expected = [(("checkout",), "checkout"), (("events",), ""), (("invoices",), "")]
        assert sorted((one.exchanges, one.queue) for _, one in fetch_page().failures) == expected
        for user in (viewer, member):
            lines = build_overview_view(user, now_ms()).charts["confirms"].values
            rates = [lines[f"{name}_rate:latest"][-1] for name in ("nack", "return", "drop")]
            assert rates == pytest.approx([RATE] * 3, rel=0.2)

    def check_totals() -> None:
        counts = publishers.counts
        assert {
            one.name: (one.nacked.total, one.returned.total, one.dropped.total, one.unconfirmed)
            for one in fetch_page().clients
        } == {
            "checkout": (counts["checkout"]["nacked"], 0, 0, 0),
            "invoices": (0, counts["invoices"]["returned"], 0, 0),
            "events": (0, 0, counts["events"]["sent"], 0),
            "exports": (0, 0, 0, 40),
            **dict.fromkeys(("orders", "logs", "ledger"), (0, 0, 0, 0)),
        }
        assert build_overview_view(viewer, now_ms()).cells["page.confirms.failures"].text == "40 unconfirmed"

    with publishers.run(RATE):
        tick(row), read(row)
        poll_until(check_rates)
        page = signed_in(member).get("/publishers").text
        assert f"exchange?vhost={vhost}&amp;name=checkout" in page
        assert "127.0.0.1" not in page
        outsider = make_user(None, (Role.VIEWER, row, other))
        for query in ({}, {"vhost": vhost}):
            assert "checkout" not in signed_in(outsider).get("/publishers", query).text
        assert build_overview_view(outsider, now_ms()).cells["page.confirms.failures"].hidden
    publishers.publish_to_hanging_queue(node, 40)
    poll_until(check_totals)
    url = next(one.url for one in fetch_page().clients if one.name == "checkout")
    assert f"{publishers.counts['checkout']['nacked']} nacked" in signed_in(member).get(url).text
