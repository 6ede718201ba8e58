"""Settings › Brokers and doctor show the last result, and the headline shows the worst one."""

from typing import Any

import pytest

from brokers.alerts.models import Channel
from brokers.core.clock import DAY_MS, now_ms
from brokers.jobs.periodic.backup_results import WARREN_DATA, record_backup_failure, record_backup_success
from dashboard import schedule
from dashboard.accounts.rights import Rights, Role, Scope
from dashboard.cluster.queries.status_page import build_status_page
from dashboard.core.cells import Cell
from dashboard.install.checks.system_check import check_system_status
from dashboard.problems.system.backups import list_backup_health
from dashboard.problems.system.report import describe_backup, describe_task
from dashboard.problems.system.status import SystemStatus
from tests.alerts.receivers import status
from tests.problems.system.support import Installation, list_titles
from tests.releases.sample.encrypted import write_stored_messages
from tests.support.builders import make_broker

pytestmark = pytest.mark.gate


def read_headline() -> Cell:
    return build_status_page(Rights(scopes=frozenset({Scope(Role.VIEWER)})), now_ms()).cells["page.headline"]


def test_failed_attempts_are_warnings_before_they_are_problems(warren: Installation) -> None:
    warren.add_channel("pager")
    warren.run(1)
    Channel.objects.update(failing_since_ms=now_ms(), last_error="Gone.")
    record_backup_failure(WARREN_DATA, "No space.")
    warren.monitor.answer = status(500)
    warren.run(1)
    assert not list_titles()
    findings = [finding for finding in check_system_status() if finding.remedy]
    assert [finding.subject for finding in findings] == ["Channels", "Backups", "Heartbeat"]
    assert all(finding.is_warning and finding.detail.startswith("Last attempt failed") for finding in findings)
    assert read_headline() == Cell(text="Needs attention: Channels, Backups, Heartbeat.", state="warning")


def test_heartbeat_is_overdue_two_minutes_after_a_stop(warren: Installation) -> None:
    warren.run(1)
    warren.clock.advance(120)
    tasks, heartbeat = (finding for finding in check_system_status() if finding.remedy and finding.is_warning)
    assert tasks.detail == "The self-check is overdue."
    assert heartbeat.detail.startswith("Overdue. Last sent 2 min")


def test_losing_every_channel_is_critical_without_a_heartbeat(warren: Installation, settings: Any) -> None:
    settings.WARREN_HEARTBEAT_URL = ""
    warren.add_channel("pager")
    Channel.objects.update(failing_since_ms=now_ms())
    warren.run(1, minutes=6)
    assert read_headline().state == "critical"
    assert [finding.subject for finding in check_system_status() if not finding.is_warning] == ["Channels"]
    warren.add_channel("mail")
    warren.run(1)
    assert read_headline() == Cell(text="Notification channel pager is failing.", state="warning")


@pytest.mark.django_db
def test_task_that_never_ran_says_why() -> None:
    texts = {task.name: describe_task(task).text for task in SystemStatus(now_ms()).tasks}
    assert texts[schedule.DELIVER.label] == "Runs when needed"
    assert texts[schedule.SELF_CHECK.label] == "Scheduled"


@pytest.mark.django_db(transaction=True)
def test_archived_messages_without_a_recent_backup_get_a_notice() -> None:
    def describe(days: int) -> Any:
        return describe_backup(list_backup_health(now_ms() + days * DAY_MS)[0])

    assert describe(0).state == "idle"
    write_stored_messages(make_broker("shop"))
    assert "the only copy of 1 archived message" in describe(0).error
    record_backup_success(WARREN_DATA)
    assert [describe(days).state for days in (6, 8)] == ["ok", "notice"]
