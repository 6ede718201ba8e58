"""Loading permission definitions from a running broker."""

from io import StringIO

import pytest
from django.core.management import call_command

from brokers.access.definitions import fetch_users_and_permissions
from brokers.metrics.series.metrics import Kind
from brokers.registry.details import ExchangeDetail
from dashboard.access.queries import visible_permissions
from tests.support.builders import SnapshotObject, append_snapshot, make_broker
from tests.support.simulated.cluster import simulated_cluster


@pytest.mark.django_db
def test_internal_exchanges_missing_from_definitions_are_included() -> None:
    with simulated_cluster() as cluster:
        cluster.refuses["/api/definitions"] = (200, {"vhosts": [{"name": "/"}]})
        broker = make_broker(management_url=cluster.url())
        details = {name: ExchangeDetail(type="topic", internal=name == "hidden") for name in ("hidden", "temporary")}
        append_snapshot(
            broker, {Kind.EXCHANGE: [SnapshotObject("/", name, detail=one) for name, one in details.items()]}
        )
        found = fetch_users_and_permissions(broker)
    assert [(name, one.type, one.internal) for (_, name), one in found.exchanges.items()] == [("hidden", "topic", True)]


@pytest.mark.django_db
def test_command_cannot_determine_access_for_oauth_users(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(visible_permissions, "list_external_auth_backends", lambda _: ("OAuth 2",))
    with simulated_cluster() as cluster:
        cluster.refuses["/api/definitions"] = (200, {"vhosts": [{"name": "/"}]})
        broker = make_broker(management_url=cluster.url())
        with pytest.raises(SystemExit) as ended:
            call_command(
                "access", "may", "partner", "/", "connect", f"--broker={broker.name}", stdout=(out := StringIO())
            )
    assert ended.value.code == 2
    assert "OAuth 2 decides" in out.getvalue()
