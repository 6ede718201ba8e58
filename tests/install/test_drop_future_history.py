"""The `drop_future_history` command, which recovers from a clock that ran ahead."""

import pytest
from django.core.management import call_command

from brokers.core.clock import now_ms
from brokers.metrics.series import store
from brokers.metrics.series.codec import Snapshot
from brokers.metrics.series.models import Snapshot as StoredSnapshot
from brokers.polling import clock_reset
from brokers.polling.models import PollState
from brokers.polling.state import BrokerState, Condition
from dashboard.accounts.models import AuditEntry
from dashboard.cluster.queries.collector.page import describe_collector_status
from tests.support.builders import make_broker


@pytest.mark.django_db(transaction=True)
def test_deleting_future_history_requires_confirmation(capsys: pytest.CaptureFixture[str]) -> None:
    broker = make_broker("shop")
    past, future = (store.save_snapshot(broker.id, Snapshot(now_ms() + shift), 5000) for shift in (-60_000, 86_400_000))
    PollState.objects.update(last_ok_ms=future.at_ms)
    call_command("drop_future_history")
    assert "shop" in capsys.readouterr().out
    assert StoredSnapshot.objects.count() == 2
    call_command("drop_future_history", "--yes")
    assert StoredSnapshot.objects.get() == past
    assert AuditEntry.objects.get().action == "broker.drop_future_history"
    call_command("drop_future_history", "--yes")
    assert "No broker has history after" in capsys.readouterr().out


def test_collector_status_suggests_the_drop_future_history_command() -> None:
    waiting = BrokerState(Condition.LATE, 1, "Polling waits.", clock_reset.REMEDY, collector_stopped=True)
    assert "drop_future_history" in describe_collector_status([waiting], 1)[1]
