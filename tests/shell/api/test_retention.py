"""API endpoints for retention: storage use, previews, and confirmation before history is deleted."""

import pytest

from brokers.metrics.series.retention import Retention, get_broker_retention
from brokers.registry.models import Broker
from dashboard.accounts.models import AuditEntry, Role
from tests.cluster.pages.test_retention import shop
from tests.shell.api.conftest import Api, check_problem, make_api_client
from tests.support.builders import make_user
from tests.support.cases import all_cases

pytestmark = pytest.mark.django_db(transaction=True)
__all__ = ["shop"]


def test_endpoint_returns_retention_settings_and_storage_size(admin: Api, shop: Broker) -> None:
    told = admin.get(f"/brokers/{shop.pk}/retention")
    assert (told["raw_h"], told["minute_d"], told["ten_minutes_d"], told["hour_d"]) == (48, 14, 90, 400)
    [raw, *others] = [one["used_bytes"] for one in told["levels"]]
    assert others == [50_000_000, 0, 0]
    # This includes the latest poll, which is not in a block yet.
    assert 30_000_000 < raw < 30_010_000
    assert told["used_bytes"] == raw + sum(others)
    assert told["predicted_bytes"] == sum(one["predicted_bytes"] for one in told["levels"])
    assert all(one["deleted_bytes"] == 0 for one in told["levels"])


def test_previewing_retention_saves_nothing(admin: Api, shop: Broker) -> None:
    told = admin.get(f"/brokers/{shop.pk}/retention?raw_h=10&hour_d=500")
    assert (told["raw_h"], told["hour_d"]) == (10, 500)
    assert 18_000_000 <= told["levels"][0]["deleted_bytes"] <= 20_000_000
    assert told["levels"][0]["deleted_until"].endswith("Z")
    assert get_broker_retention(shop.pk) == Retention()


def test_deleting_history_requires_the_broker_name(admin: Api, shop: Broker) -> None:
    refused = admin.call("PUT", f"/brokers/{shop.pk}/retention", {"raw_h": 10})
    assert refused.status_code == 409
    problem = check_problem(refused)
    assert "Every poll:" in problem["detail"]
    assert set(problem["errors"]) == {"confirm"}
    assert get_broker_retention(shop.pk) == Retention()
    assert admin.call("PUT", f"/brokers/{shop.pk}/retention", {"raw_h": 10, "confirm": "shop"}).status_code == 200
    assert get_broker_retention(shop.pk) == Retention(raw_h=10)
    assert AuditEntry.objects.get(action="broker.retention").via == "api"
    # Omitted fields keep their values, and longer retention needs no confirmation.
    assert admin.call("PUT", f"/brokers/{shop.pk}/retention", {"hour_d": 500}).status_code == 200
    assert get_broker_retention(shop.pk) == Retention(raw_h=10, hour_d=500)


@all_cases(
    ("body", "fields"),
    [
        ({"raw_h": 1}, {"raw_h"}),
        ({"raw_h": -1}, {"raw_h"}),
        ({"raw_h": "many"}, {"raw_h"}),
        ({"minute_d": 1}, {"minute_d"}),
        ({"hour_d": 100_000}, {"hour_d"}),
        ({"hours": 4}, {"hours"}),
    ],
)
def test_invalid_retention_fields_return_422(
    admin: Api, shop: Broker, body: dict[str, object], fields: set[str]
) -> None:
    answer = admin.call("PUT", f"/brokers/{shop.pk}/retention", body)
    assert answer.status_code == 422
    assert set(check_problem(answer)["errors"]) == fields


def test_range_error_mentions_the_maximum(admin: Api, shop: Broker) -> None:
    answer = admin.call("PUT", f"/brokers/{shop.pk}/retention", {"raw_h": 10**9})
    assert check_problem(answer)["detail"] == "Enter a whole number of hours from 1 to 87,840."


def test_retention_requires_a_broker_administrator(shop: Broker) -> None:
    for grant, status in (((Role.OPERATOR, shop), 403), ((Role.ADMINISTRATOR, shop, "*"), 403)):
        api = make_api_client(make_user(None, grant))
        assert api.status(f"/brokers/{shop.pk}/retention") == status
        assert api.status(f"/brokers/{shop.pk}/retention", "PUT", {"raw_h": 10, "confirm": "shop"}) == status
    assert make_api_client(make_user(None)).status(f"/brokers/{shop.pk}/retention") == 404
    assert get_broker_retention(shop.pk) == Retention()
