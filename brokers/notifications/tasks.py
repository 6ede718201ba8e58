"""The Celery task that creates notifications."""

from collections.abc import Sequence

from brokers.jobs.periodic.runner import run_task
from brokers.notifications.compose import create_due_notifications
from brokers.notifications.schedule import DELIVER
from brokers.problems.broker_problems import BrokerProblems


def create_and_deliver_notifications(problems: Sequence[BrokerProblems] | None = None) -> int:
    """Return the number of notifications created. Pass `problems` if all open problems were just loaded."""
    written = create_due_notifications(problems=problems)
    if written:
        run_task(DELIVER)
    return written
