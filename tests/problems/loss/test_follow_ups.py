"""A loss that stops stays listed until someone has seen it."""

import pytest
from msgspec.structs import replace

from brokers.detection.expectations.storage import replace_expectation
from brokers.findings.current import get_current_findings
from brokers.findings.models import Occurrence
from brokers.findings.silences.matching import build_expectation
from brokers.findings.silences.models import Origin
from brokers.problems.links import get_problem_url
from brokers.teams.models import Team
from dashboard.accounts.models import Role
from tests.alerts.rows import make_webhook
from tests.problems.cluster import Cluster
from tests.support.builders import make_user
from tests.support.warren.pages import Page, signed_in

pytestmark = [pytest.mark.django_db, pytest.mark.gate]


@pytest.fixture
def cluster(clock) -> Cluster:
    make_webhook(fallback=True)
    cluster = Cluster(clock, ("pay.a",))
    cluster.faults["pay.a"] = "losing"
    cluster.run(240, 60)
    cluster.faults.clear()
    return cluster


def list_losses(cluster: Cluster):
    return [one for one in get_current_findings(cluster.broker.pk).findings if one.is_loss]


def acknowledge(cluster: Cluster) -> Page:
    client = signed_in(make_user("ada", Role.ADMINISTRATOR))
    url = get_problem_url(list_losses(cluster)[0].get_identity(cluster.broker.pk))
    page = Page.open(client, url)
    client.post(f"{url}/acknowledge")
    return page


def test_loss_at_night_is_listed_in_the_morning_without_another_notification(cluster, clock) -> None:
    assert {one.status for one in cluster.run(360, 60)["on-call"]} == {"resolved"}
    clock.advance(8 * 3600)
    assert cluster.run(60, 60) == {}
    page = acknowledge(cluster)
    assert "Messages lost" in page.text
    assert "Nobody was notified" not in page.text
    assert cluster.run(60, 60) == {}
    assert not list_losses(cluster)
    assert Occurrence.objects.get(is_event=True).ending == "Acknowledged by ada."


@pytest.mark.slow
def test_later_loss_notifies_and_adds_to_the_event(cluster, clock) -> None:
    cluster.run(360, 60)
    [first] = list_losses(cluster)
    cluster.faults["pay.a"] = "losing"
    assert "Critical: Full and losing messages (pay.a on shop)" in cluster.run_for_titles(240, 60)["on-call"]
    cluster.faults.clear()
    cluster.run(1800, 120)
    [event] = list_losses(cluster)
    assert event.since_ms == first.since_ms
    assert event.messages > first.messages
    clock.advance(86_400)
    cluster.run(180, 60)
    assert not list_losses(cluster)
    assert Occurrence.objects.get(is_event=True).ending, "It would be listed as resolved"


@pytest.mark.slow
@pytest.mark.parametrize("origin", ["acknowledgment", Origin.USER, Origin.QUESTION, Origin.TEAM])
def test_acknowledged_or_expected_loss_leaves_no_event(cluster, clock, origin) -> None:
    [loss] = list_losses(cluster)
    if origin == "acknowledgment":
        acknowledge(cluster)
    elif origin == Origin.TEAM:
        Team.objects.create(name="Pay", expected=[{"problem": loss.code, "name": "pay.*"}])
    else:
        replace_expectation(build_expectation(cluster.broker.pk, loss, origin, clock.now_ms))
    cluster.run(360, 60)
    assert not list_losses(cluster)


@pytest.mark.slow
def test_loss_that_was_worse_than_expected_leaves_an_event(cluster, clock) -> None:
    [loss] = list_losses(cluster)
    replace_expectation(build_expectation(cluster.broker.pk, replace(loss, level=1.0), Origin.USER, clock.now_ms))
    cluster.run(600, 60)
    assert [(one.title, one.severity) for one in list_losses(cluster)] == [("Messages lost", "critical")]
