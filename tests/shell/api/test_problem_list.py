"""Problems through the API."""

import time

import pytest

from dashboard.accounts.models import Role
from tests.alerts.rows import make_rule
from tests.problems.support import fire_alert, queue_without_consumers, store_advice, store_poll
from tests.shell.api.test_alerts import api_for, send_json

pytestmark = pytest.mark.django_db


@pytest.mark.gate
def test_problem_is_listed_acknowledged_and_silenced() -> None:
    broker = store_poll(queue_without_consumers("a", "orders"))
    alert, api = fire_alert(make_rule("Slow"), broker, "a", "orders"), api_for(Role.OPERATOR)
    [problem] = api.get("/problems?source=health&severity=warning")["items"]
    assert (problem["title"], problem["sources"], problem["alert_ids"]) == ("Slow", ["alert", "health"], [alert.pk])
    path = f"/brokers/{broker.pk}/problems/{problem['key']}"
    assert "Start the application" in api.get(path)["advice"]
    assert "channel" in api.get(path)["notifications"][0]

    assert send_json(api, "POST", f"{path}/acknowledge", {"comment": "On it"})["status"] == "acknowledged"
    assert api.get(f"/alerts/{alert.pk}")["comment"] == "On it"
    send_json(api, "DELETE", f"{path}/acknowledge", status=204)
    assert api.get(path)["status"] == "unacknowledged"
    send_json(api, "POST", f"/alerts/{alert.pk}/acknowledge", {"comment": "From the alerts API"})
    assert (api.get(path)["status"], api.get(path)["comment"]) == ("acknowledged", "From the alerts API")

    silence = {"reason": "Deploy", "ends": str(time.time() + 600)}
    send_json(api, "POST", f"{path}/silence", silence | {"scope": "broker"}, 422)
    created = send_json(api, "POST", f"{path}/silence", silence, 201)
    assert (created["problem"], created["object"]) == ("Slow", "orders")
    assert [api.get(f"/problems{query}")["total"] for query in ("", "?status=silenced")] == [0, 1]
    send_json(api, "POST", f"{path}/acknowledge", {}, 409)


def test_recommendations_are_listed_unless_filtered_out() -> None:
    store_advice(store_poll(queue_without_consumers("a", "orders")), "a", "orders")
    api = api_for(Role.VIEWER)
    for query, expected in (("", [False, True]), ("?recommendation=false", [False]), ("?recommendation=true", [True])):
        assert [item["recommendation"] for item in api.get(f"/problems{query}")["items"]] == expected
