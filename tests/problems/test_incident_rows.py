"""An incident is one row, is counted once, and can be acknowledged or silenced as a whole."""

from collections import Counter

import pytest
from django.test import Client

from brokers.core.clock import now_ms
from brokers.problems.tracking import track_problems
from brokers.registry.models import Broker
from dashboard.accounts.models import AuditEntry, Grant, Role
from dashboard.problems.queries.open_problems import list_open_problems
from tests.problems.outage import store_node_outage
from tests.shell.api.test_alerts import api_for
from tests.support.builders import EVERYTHING, make_user
from tests.support.warren.pages import Page, signed_in

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]
SILENCE = {"scope": "problem", "minutes": "60", "reason": "Maintenance"}


@pytest.fixture(autouse=True)
def shop() -> Broker:
    return store_node_outage()


@pytest.fixture
def mara() -> Client:
    return signed_in(make_user("mara", Role.OPERATOR))


def find_action_url(client: Client, action: str, **filters: str) -> str:
    row = client.get("/problems", filters).context["page"].rows[0]
    return f"{row.action_base_url}/{action}{row.action_query_string}"


def count_by_vhost(status: str) -> Counter[str]:
    problems = list_open_problems(EVERYTHING, None, None, now_ms()).all
    return Counter(problem.fault.vhost for problem in problems if problem.status == status)


def test_incident_counts_once_and_expands_to_its_cause_first(mara: Client) -> None:
    for path in ("/", "/problems"):
        assert "1 critical, 1 warning." in Page.open(mara, path).text
    incident, other = mara.get("/problems").context["page"].rows
    assert (incident.title, incident.count, other.object) == ("Node down", 13, "unrelated")
    members = mara.get("/problems", {"open": incident.key}).context["page"].members
    assert [row.problem.fault.kind for row in members] == ["node"] + ["queue"] * 9
    assert len(mara.get(incident.url).context["page"].rows) == 13


def test_api_lists_each_problem_with_its_incident() -> None:
    api = api_for(Role.VIEWER)
    [node] = [item for item in api.get("/problems")["items"] if item["kind"] == "node"]
    assert node["incident"]["cause"] == node["key"]
    assert api.get(f"/problems?incident={node['incident']['key']}")["total"] == 13
    track_problems(now_ms())
    assert api.get(node["url"])["incident"] == node["incident"]


def test_acknowledging_covers_only_the_listed_problems(mara: Client) -> None:
    mara.post(find_action_url(mara, "acknowledge", vhost="a"))
    assert count_by_vhost("acknowledged") == {"": 1, "a": 6}
    assert "Acknowledge all" in Page.open(mara, "/problems").text
    mara.post(find_action_url(mara, "acknowledge"))
    assert "1 of 2 acknowledged." in Page.open(mara, "/problems").text
    assert sorted(entry.vhost for entry in AuditEntry.objects.filter(action="problem.acknowledge")) == ["", "a", "b"]


def test_silence_covers_each_vhost_but_no_unrelated_problem(mara: Client) -> None:
    url = find_action_url(mara, "silence")
    assert mara.post(url, SILENCE | {"scope": "broker"}).status_code == 422
    mara.post(url, SILENCE)
    assert count_by_vhost("silenced") == {"": 1, "a": 6, "b": 6}


@pytest.mark.parametrize("action", ["acknowledge", "silence"])
def test_actions_skip_vhosts_without_the_operator_role(shop: Broker, action: str) -> None:
    user = make_user("leo", Role.VIEWER)
    leo = signed_in(user)
    assert leo.post(find_action_url(leo, action), SILENCE).status_code == 403
    Grant.objects.create(user=user, role=Role.OPERATOR, broker=shop, vhost_pattern="b")
    assert "Skipped 7 problems" in leo.post(find_action_url(leo, action), SILENCE, follow=True).text
    assert count_by_vhost(f"{action}d") == {"b": 6}
