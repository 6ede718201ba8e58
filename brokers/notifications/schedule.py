"""The periodic tasks that other tasks also start early. `dashboard.schedule` lists them with the rest."""

from brokers.jobs import QUEUE
from brokers.jobs.periodic.task import PeriodicTask

TRACK = PeriodicTask(
    label="Problem tracking",
    run="brokers.tasks.track",
    interval_s=15,
    lease=False,
    cpu_share=0.01,
)
DELIVER = PeriodicTask(
    label="Notification delivery",
    run="brokers.notifications.delivery.deliver",
    interval_s=1,
    limit_s=30,
    needs_rows="brokers.notifications.due_check.WAITING_NOTIFICATIONS",
    is_due="brokers.notifications.due_check.has_due_notifications",
    lease=False,
    queue=QUEUE,
)
