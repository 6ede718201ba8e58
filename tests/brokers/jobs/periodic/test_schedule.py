"""The declared tasks are complete and consistent."""

from django.utils.module_loading import import_string

from brokers.jobs import QUEUE
from dashboard.install.supervisor.processes import list_processes
from dashboard.schedule import TASKS


def test_each_task_has_its_own_name_label_and_functions():
    assert len({task.name for task in TASKS}) == len({task.label for task in TASKS}) == len(TASKS)
    for task in TASKS:
        assert all(callable(import_string(path)) for path in (task.run, task.is_due, task.brokers) if path)
        assert not task.needs_rows or import_string(task.needs_rows).startswith("SELECT")


def test_a_notification_never_waits_for_a_thread():
    [command] = [child.argv for child in list_processes() if child.name == "jobs"]
    assert sum(task.threads for task in TASKS if task.queue == QUEUE) < int(command[command.index("--concurrency") + 1])
