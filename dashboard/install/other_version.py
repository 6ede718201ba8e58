"""Finds the processes of the version that last migrated the database. This works before the database is migrated."""

# ruff: noqa: SLF001 - `_meta` is Django's documented way to read models

from collections.abc import Iterator

from django.db import connection
from django.db.models import Q

from brokers.core import clock
from brokers.jobs.models import Job
from brokers.messages.models import QueueHold
from brokers.polling.models import PollState
from brokers.rabbitmq.errors import quote_name
from dashboard.core.config.keys.models import ProcessKeys
from dashboard.core.config.keys.processes import find_running_process

_RETRY_S = 0.25
# A read renews its lease every 15 seconds, and a job more often.
_MOVES_WITHIN_S = 20


def has_process_reports() -> bool:
    """Return whether a process has reported itself, and hasn't stopped cleanly since."""
    return ProcessKeys._meta.db_table in connection.introspection.table_names() and ProcessKeys.objects.exists()


def find_other_version() -> str:
    """Describe one of its running processes, or return ""."""
    # This version's processes wait for the migration before they report themselves.
    if has_process_reports() and (running := find_running_process(lambda _keys: True)):
        return running.process
    return _find_running_work(connection.introspection.table_names())


def _find_running_work(tables: list[str]) -> str:
    """Describe the work of a process that doesn't report itself, such as a command, or return "".

    A killed process leaves its deadlines behind, so this waits until one has moved or all have passed.
    """
    first_seen: dict[str, int] = {}
    give_up_at = clock.monotonic() + _MOVES_WITHIN_S
    while clock.monotonic() < give_up_at and (deadlines := dict(_iter_deadlines(tables))):
        for work, deadline_ms in deadlines.items():
            if first_seen.setdefault(work, deadline_ms) != deadline_ms:
                return work
        clock.sleep(_RETRY_S)
    return ""


def _iter_deadlines(tables: list[str]) -> Iterator[tuple[str, int]]:
    now_ms = clock.now_ms()
    is_held = Q(claimed_until_ms__gt=now_ms)
    if Job._meta.db_table in tables:
        for pk, until_ms in Job.objects.filter(is_held).values_list("pk", "claimed_until_ms"):
            yield f"job {pk}", until_ms
    if QueueHold._meta.db_table in tables:
        for queue, until_ms in QueueHold.objects.filter(is_held, job_id=None).values_list("queue", "claimed_until_ms"):
            yield f"a read of the queue {quote_name(queue)}", until_ms
    if ProcessKeys._meta.db_table not in tables and PollState._meta.db_table in tables:
        recent = PollState.objects.filter(next_due_ms__gt=now_ms - _MOVES_WITHIN_S * 1000)
        for broker_id, due_ms in recent.values_list("broker_id", "next_due_ms"):
            yield f"the polling of broker {broker_id}", due_ms
