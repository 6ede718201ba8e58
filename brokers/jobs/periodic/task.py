"""The declaration of a periodic task. Celery loads this module before Django is set up."""

from dataclasses import dataclass

DEFAULT_QUEUE = "warren"
# Longer intervals count from the stored last success. A restart doesn't postpone the task, and a failure is retried.
LONGEST_BEAT_S = 300.0


@dataclass(frozen=True, slots=True, kw_only=True)
class PeriodicTask:
    """Functions and queries are given as dotted paths, so that beat imports only the due checks."""

    # The name that users see.
    label: str
    # Does the work, and raises an exception if it fails.
    run: str
    # None if another task sends this one, with a broker ID as the first argument.
    interval_s: float | None
    # After this time, a run counts as hung. The time spent in its parts counts toward their own limits instead.
    limit_s: float = 60
    # An SQL query, which can use `%(now)s`. Without a row, the task has no work, and the two checks below are skipped.
    # Beat runs the queries of all tasks as one.
    needs_rows: str = ""
    # Takes the Unix time in milliseconds. Beat sends the task only if the result is true.
    is_due: str = ""
    # Takes the Unix time in milliseconds and returns broker IDs. `run` is called separately with each ID.
    brokers: str = ""
    # Only one process at a time runs the task, for each broker. Without a lease, concurrent runs must be safe.
    lease: bool = True
    # The most concurrent runs in one process, or None for no limit.
    threads: int | None = 1
    # The task skips runs to stay within this share of a core.
    cpu_share: float | None = None
    queue: str = DEFAULT_QUEUE

    @property
    def name(self) -> str:
        """Celery's name for the task."""
        return self.run

    @property
    def has_due_check(self) -> bool:
        return bool(self.needs_rows or self.is_due or self.brokers)

    @property
    def beat_interval_s(self) -> float:
        """How often beat checks whether the task is due."""
        return min(self.interval_s or LONGEST_BEAT_S, LONGEST_BEAT_S)

    @property
    def expires_s(self) -> float:
        """How long a message waits for a worker. Messages must not pile up while workers are down."""
        return max(4.0, 0.9 * self.beat_interval_s)
