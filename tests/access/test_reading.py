"""What is read of a running broker to judge its permissions."""

from __future__ import annotations

from io import StringIO

import pytest
from django.core.management import call_command

from brokers.access.definitions import of_broker
from brokers.registry.details import ExchangeDetail
from brokers.series.metrics import Kind
from tests.support.builders import Seen, append_snapshot, make_broker
from tests.support.played_cluster import played


@pytest.mark.django_db
def test_it_knows_internal_exchanges_that_definitions_leave_out() -> None:
    with played() as cluster:
        cluster.refuses["/api/definitions"] = (200, {"vhosts": [{"name": "/"}]})
        broker = make_broker(management_url=cluster.url())
        details = {name: ExchangeDetail(type="topic", internal=name == "hidden") for name in ("hidden", "temporary")}
        append_snapshot(broker, {Kind.EXCHANGE: [Seen("/", name, detail=one) for name, one in details.items()]})
        found = of_broker(broker)
    assert [(name, one.type, one.internal) for (_, name), one in found.exchanges.items()] == [("hidden", "topic", True)]


@pytest.mark.django_db
def test_the_command_leaves_users_of_oauth_undecided(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("dashboard.management.commands.access.external", lambda _: ("OAuth 2",))
    with played() as cluster:
        cluster.refuses["/api/definitions"] = (200, {"vhosts": [{"name": "/"}]})
        broker = make_broker(management_url=cluster.url())
        with pytest.raises(SystemExit) as ended:
            call_command(
                "access", "may", "partner", "/", "connect", f"--broker={broker.name}", stdout=(out := StringIO())
            )
    assert ended.value.code == 2
    assert "OAuth 2 decides" in out.getvalue()
