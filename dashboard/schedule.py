"""Declares every periodic task. Celery's schedule, routes and imports are derived from this list.

Hourly cleanups and tasks that wait for other systems use the jobs queue, so that they never delay a poll.
"""

from functools import partial

from brokers.jobs import QUEUE
from brokers.jobs.periodic.task import DEFAULT_QUEUE, PeriodicTask
from brokers.notifications.schedule import DELIVER, TRACK
from brokers.polling import DEFINITIONS_TASK, POLL_TASK

# The path from a poll to a notification needs no task lease. Each broker and each notification has its own lease, and
# the other steps are safe to run concurrently.
DISPATCH = PeriodicTask(
    label="Poll scheduling",
    run="brokers.polling.tasks.dispatch",
    interval_s=0.5,
    limit_s=30,
    needs_rows="brokers.polling.due_check.DUE_BROKERS",
    lease=False,
)
POLL = PeriodicTask(
    label="Polling",
    run=POLL_TASK,
    interval_s=None,
    limit_s=30,
    lease=False,
    threads=None,
)
DEFINITIONS = PeriodicTask(
    label="Definitions refresh",
    run=DEFINITIONS_TASK,
    interval_s=None,
    limit_s=120,
    lease=False,
    threads=None,
)
OUTAGE_ALERTS = PeriodicTask(
    label="Outage alert evaluation",
    run="brokers.alerts.tasks.evaluate_outage_rules",
    interval_s=10,
    limit_s=30,
    needs_rows="brokers.alerts.due_check.FAILING_BROKERS",
    brokers="brokers.alerts.due_check.list_unresponsive_broker_ids",
    lease=False,
)
NOTIFY = PeriodicTask(
    label="Notification creation",
    run="brokers.tasks.track_and_notify",
    interval_s=1,
    needs_rows="brokers.notifications.due_check.CANDIDATES",
    is_due="brokers.notifications.due_check.has_pending_notifications",
    lease=False,
    cpu_share=0.05,
    queue=QUEUE,
)
# On the same queue as delivery, so that it can report a stopped polling worker.
SELF_CHECK = PeriodicTask(
    label="Self-check",
    run="dashboard.problems.system.self_check.check_system",
    interval_s=30,
    limit_s=30,
    lease=False,
    queue=QUEUE,
)
HEARTBEAT = PeriodicTask(
    label="Heartbeat",
    run="dashboard.problems.system.heartbeat.beat",
    interval_s=60,
    limit_s=30,
    lease=False,
    queue=QUEUE,
)

# Each job has its own lease.
START_JOBS = PeriodicTask(
    label="Job scheduling",
    run="brokers.jobs.tasks.start_waiting_jobs",
    interval_s=0.5,
    limit_s=30,
    needs_rows="brokers.jobs.due_check.WAITING_JOBS",
    lease=False,
    queue=QUEUE,
)
# The lease is on the broker's history, because `drop_future_history` needs it too.
HISTORY = PeriodicTask(
    label="History maintenance",
    run="brokers.metrics.series.upkeep.maintain_history",
    interval_s=60,
    limit_s=900,
    brokers="brokers.jobs.periodic.status.list_broker_ids",
    lease=False,
    threads=3,
)

_cleanup = partial(PeriodicTask, interval_s=3600, limit_s=1800, queue=QUEUE)

TASKS = (
    DISPATCH,
    POLL,
    DEFINITIONS,
    OUTAGE_ALERTS,
    TRACK,
    NOTIFY,
    DELIVER,
    SELF_CHECK,
    HEARTBEAT,
    START_JOBS,
    HISTORY,
    # Of two concurrent updates, only one commits. Without a lease, a killed worker delays nothing.
    PeriodicTask(
        label="Message indexing",
        run="brokers.messages.index.upkeep.index_changed_scans",
        interval_s=0.5,
        needs_rows="brokers.messages.index.due_check.CHANGED_SCANS",
        lease=False,
        queue=QUEUE,
    ),
    # These lease each check, replay, listener, queue or destination separately.
    PeriodicTask(
        label="Advice and permission checks",
        run="brokers.tasks.check",
        interval_s=15,
        lease=False,
    ),
    PeriodicTask(
        label="Client checks",
        run="brokers.tasks.check_urgent",
        interval_s=15,
        lease=False,
        threads=4,
    ),
    PeriodicTask(
        label="Replay monitoring",
        run="brokers.messages.jobs.replay.follow_up.run_due_checks",
        interval_s=0.5,
        needs_rows="brokers.jobs.due_check.DUE_FOLLOW_UPS",
        lease=False,
        threads=4,
        queue=QUEUE,
    ),
    PeriodicTask(
        label="Event listener startup",
        run="brokers.access.usage.tasks.start_listeners",
        interval_s=2,
        needs_rows="brokers.access.usage.due_check.ENABLED_LISTENERS",
        is_due="brokers.access.usage.due_check.has_listeners_to_start",
        lease=False,
        queue=QUEUE,
    ),
    PeriodicTask(
        label="Cleanup after peeks",
        run="brokers.messages.reading.lock_cleanup.release_abandoned_locks",
        interval_s=60,
        lease=False,
        threads=2,
    ),
    PeriodicTask(
        label="Audit log forwarding",
        run="dashboard.audit_log.forwarding.forward_entries",
        interval_s=1,
        limit_s=120,
        is_due="dashboard.audit_log.due_check.has_entries_ready_to_forward",
        lease=False,
    ),
    PeriodicTask(
        label="Automatic scan scheduling",
        run="brokers.messages.follow.scheduler.start_next_scan",
        interval_s=1,
        needs_rows="brokers.messages.follow.due_check.DUE_RULES",
        brokers="brokers.messages.follow.due_check.list_due_broker_ids",
    ),
    PeriodicTask(
        label="Dead-letter collecting",
        run="brokers.messages.follow.collecting.schedule.start_collecting",
        interval_s=1,
        needs_rows="brokers.messages.follow.due_check.COLLECTED_QUEUES",
        brokers="brokers.messages.follow.due_check.list_collecting_broker_ids",
    ),
    PeriodicTask(
        label="Delivery limit policy check",
        run="dashboard.messages.actions.policy_sync.sync_limit_policies",
        interval_s=15,
        limit_s=300,
        brokers="brokers.jobs.periodic.status.list_broker_ids",
        threads=4,
        queue=QUEUE,
    ),
    PeriodicTask(
        label="Collected queue check",
        run="brokers.messages.follow.collecting.monitor.check_collected_queues",
        interval_s=20,
        limit_s=300,
        needs_rows="brokers.messages.follow.due_check.COLLECTED_QUEUES",
        brokers="brokers.messages.follow.due_check.list_brokers_with_collected_queues",
        threads=4,
        queue=QUEUE,
    ),
    PeriodicTask(
        label="Scheduled flow probe",
        run="brokers.cluster.probe.services.run_scheduled_probe",
        interval_s=5,
        limit_s=180,
        needs_rows="brokers.cluster.probe.due_check.SCHEDULES",
        brokers="brokers.cluster.probe.due_check.list_due_broker_ids",
        threads=12,
        queue=QUEUE,
    ),
    PeriodicTask(
        label="Single sign-on recheck",
        run="dashboard.accounts.sso.tasks.recheck_members",
        interval_s=60,
        limit_s=180,
    ),
    PeriodicTask(
        label="Definitions backup",
        run="brokers.topology.definition_backups.run_nightly_backup",
        interval_s=1800,
        limit_s=600,
        brokers="brokers.jobs.periodic.status.list_broker_ids",
        queue=QUEUE,
    ),
    PeriodicTask(
        label="Weekly reports",
        run="dashboard.reports.weekly.queue_weekly_reports",
        interval_s=3600,
        limit_s=900,
        queue=QUEUE,
    ),
    _cleanup(
        label="Upload cleanup",
        run="brokers.topology.definition_uploads.delete_expired_uploads",
        interval_s=1800,
    ),
    _cleanup(
        label="Backup result cleanup",
        run="dashboard.problems.system.self_check.delete_old_records",
    ),
    _cleanup(
        label="Cache and task status cleanup",
        run="brokers.jobs.periodic.status.delete_unused_state",
        interval_s=60,
        queue=DEFAULT_QUEUE,
    ),
    _cleanup(
        label="Archive expiry",
        run="dashboard.messages.actions.storage.delete_expired_messages",
    ),
    _cleanup(
        label="Archive maintenance",
        run="brokers.messages.store.upkeep.maintain_archive",
        interval_s=60,
    ),
    _cleanup(
        label="Requeue check",
        run="brokers.messages.reading.delivery_limit.requeue_verdicts.settle_requeue_copies",
        interval_s=60,
    ),
    _cleanup(
        label="Scan cleanup",
        run="brokers.messages.tasks.tidy_scans",
        interval_s=600,
        queue=DEFAULT_QUEUE,
    ),
    _cleanup(
        label="Replay outcome cleanup",
        run="brokers.messages.sending.watch.repeat_failures.delete_old_failures",
    ),
    _cleanup(label="Access history cleanup", run="brokers.access.tasks.tidy"),
    _cleanup(label="Alert cleanup", run="brokers.alerts.tasks.tidy"),
    _cleanup(label="Upgrade copy cleanup", run="dashboard.install.upgrade.delete_expired_copy", queue=DEFAULT_QUEUE),
    _cleanup(label="Job cleanup", run="brokers.jobs.tasks.tidy"),
    _cleanup(
        label="Probe cleanup",
        run="brokers.cluster.probe.services.delete_old_probe_results",
    ),
    _cleanup(
        label="Usage cleanup",
        run="brokers.access.usage.tasks.delete_old_usage",
    ),
    _cleanup(
        label="Session cleanup",
        run="dashboard.accounts.sessions.delete_expired",
    ),
    _cleanup(
        label="Undo step cleanup",
        run="dashboard.accounts.undo_log.delete_expired",
    ),
    _cleanup(
        label="Problem cleanup",
        run="brokers.tasks.delete_resolved",
    ),
    _cleanup(
        label="Timeline cleanup",
        run="brokers.timeline.tasks.delete_old_changes",
    ),
)
