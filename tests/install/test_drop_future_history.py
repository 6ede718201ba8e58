"""The way out after a clock that was ahead: the collector's page names it, and it deletes only when told to."""

from __future__ import annotations

import pytest
from django.core.management import call_command

from brokers.collect import clock
from brokers.collect.models import PollState
from brokers.collect.state import BrokerState, Condition
from brokers.leases import now_ms
from brokers.series import store
from brokers.series.codec import Frame
from brokers.series.models import Snapshot
from dashboard.accounts.models import AuditEntry
from dashboard.queries.collector.page import whether_it_runs
from tests.support.builders import make_broker


@pytest.mark.django_db(transaction=True)
def test_it_deletes_the_future_only_with_yes(capsys: pytest.CaptureFixture[str]) -> None:
    broker = make_broker("shop")
    past, future = (store.append(broker.id, Frame(now_ms() + shift), 5000) for shift in (-60_000, 86_400_000))
    PollState.objects.update(last_ok_ms=future.at_ms)
    call_command("drop_future_history")
    assert "shop" in capsys.readouterr().out
    assert Snapshot.objects.count() == 2
    call_command("drop_future_history", "--yes")
    assert Snapshot.objects.get() == past
    assert AuditEntry.objects.get().action == "broker.drop_future_history"
    call_command("drop_future_history", "--yes")
    assert "No broker has history after" in capsys.readouterr().out


def test_the_page_of_the_collector_names_it() -> None:
    waiting = BrokerState(Condition.LATE, 1, "Polling waits.", clock.REMEDY, collector_stopped=True)
    assert "drop_future_history" in whether_it_runs([waiting], 1)[1]
