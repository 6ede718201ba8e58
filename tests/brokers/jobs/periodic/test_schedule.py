"""The declared tasks are complete and consistent."""

from __future__ import annotations

from django.utils.module_loading import import_string

from brokers.jobs import QUEUE
from dashboard.celery import app
from dashboard.install.supervisor.processes import list_processes
from dashboard.schedule import TASKS

RELEASED_NAMES = """
brokers.access.tasks.tidy
brokers.alerts.delivery.deliver
brokers.alerts.tasks.look_at_silent
brokers.alerts.tasks.tidy
brokers.auto_scans.tasks.start_due_scans
brokers.collect.tasks.definitions
brokers.collect.tasks.dispatch
brokers.collect.tasks.poll
brokers.jobs.tasks.look
brokers.jobs.tasks.tidy
brokers.messages.tasks.tidy
brokers.messages.tasks.tidy_scans
brokers.messages.tasks.watch_replays
brokers.probe.tasks.probe_due
brokers.probe.tasks.tidy
brokers.series.tasks.keep
brokers.series.tasks.keep_all
brokers.topology.tasks.copy_definitions
brokers.usage.tasks.delete_old_usage
brokers.usage.tasks.start_listeners
dashboard.accounts.sessions.delete_expired
dashboard.accounts.undo_log.delete_expired
dashboard.audit_log.forwarding.forward_entries
dashboard.install.tasks.answer
dashboard.notifying.heartbeat.beat
dashboard.notifying.tasks.notify
dashboard.problems.tasks.check
dashboard.problems.tasks.check_urgent
dashboard.problems.tasks.delete_resolved
dashboard.problems.tasks.track
dashboard.sso.tasks.recheck_members
dashboard.timeline.tasks.delete_old_changes
"""


def test_released_task_names_are_registered():
    app.loader.import_default_modules()
    assert set(RELEASED_NAMES.split()) - set(app.tasks) == set()


def test_each_task_has_its_own_name_label_and_functions():
    assert len({task.name for task in TASKS}) == len({task.label for task in TASKS}) == len(TASKS)
    for task in TASKS:
        assert all(callable(import_string(path)) for path in (task.run, task.is_due, task.brokers) if path)
        assert not task.needs_rows or import_string(task.needs_rows).startswith("SELECT")


def test_a_notification_never_waits_for_a_thread():
    [command] = [child.argv for child in list_processes() if child.name == "jobs"]
    assert sum(task.threads for task in TASKS if task.queue == QUEUE) < int(command[command.index("--concurrency") + 1])
