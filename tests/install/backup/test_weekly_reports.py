"""A restored installation keeps its weekly reports, and knows which it has sent."""

import pytest

from brokers.alerts.models import Channel
from brokers.notifications.channels.services import create_channel
from dashboard.reports.weekly import queue_weekly_reports
from tests.install.backup.commands import run
from tests.install.backup.conftest import on_both_engines
from tests.reports.scene import NOW, build_scene

pytestmark = pytest.mark.slow


@on_both_engines
def test_restore_keeps_the_setting_and_repeats_no_report(database, tmp_path, clock) -> None:
    clock.freeze(NOW)
    team = build_scene().orders
    team.notify = ["hook"]
    team.save()
    create_channel("hook", "webhook", {"url": "http://127.0.0.1:9"}, weekly_report="teams")
    assert queue_weekly_reports() == 1
    lines = Channel.objects.get().notifications.get().message["lines"]
    assert {"Problems: 1 resolved, 0 still open", "Replays: 1"} <= set(lines)
    run("backup", tmp_path / "backup")
    Channel.objects.all().delete()
    run("restore", tmp_path / "backup", "--replace")
    assert Channel.objects.get().weekly_report == "teams"
    assert queue_weekly_reports() == 0
