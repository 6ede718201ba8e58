"""Gives each problem an identity, so that a health check and an alert about the same fault are one problem."""

import hashlib
from collections.abc import Sequence
from typing import NamedTuple

from brokers.findings.codes import Code
from brokers.rabbitmq.dead_letters.routes import Reason

BACKLOG = "backlog"
ADVICE_PREFIX, FINDING_PREFIX = "advice.", "permissions."
# Followed by the ID of a failure group.
FAILURE_PREFIX = "failure."
SCANS_STOPPED = "scans_stopped"
COLLECTING_STOPPED = "collecting_stopped"
SHORTER_RETENTION = "shorter_retention"
POLICY_COPY = "policy_copy"
STRANDED = "stranded_messages"
DAMAGED = "damaged_messages"
_ABOUT_WARREN = frozenset({SCANS_STOPPED, COLLECTING_STOPPED, SHORTER_RETENTION, POLICY_COPY, STRANDED, DAMAGED})
ACCESS_REFUSED = "permissions.refused_after_change"
LINK_DOWN = "link_down"
SHOVEL_UNLISTED = "shovel_unlisted"
REJECTS_LOST = "rejects_lost"
DELIVERY_LIMIT_LOSS = "delivery_limit_loss"
PURGED = "purged"
DELETED_WITH_MESSAGES = "deleted_with_messages"
DATA_LOST = "data_lost"
# The code of the finding for each way to lose a message.
LOSS_CODES = {
    Reason.MAXLEN: Code.LOSING_MESSAGES.value,
    Reason.EXPIRED: Code.EXPIRING.value,
    Reason.REJECTED: REJECTS_LOST,
    Reason.DELIVERY_LIMIT: DELIVERY_LIMIT_LOSS,
}
# Follows the code of a loss whose queue is unknown.
UNATTRIBUTED_SUFFIX = "_unattributed"
# Follows the code of a loss that stopped before anyone acknowledged it.
STOPPED_SUFFIX = "_unacknowledged"
KEY_LENGTH = 20


class ProblemIdentity(NamedTuple):
    """Identifies a problem by its type (`code`) and the object that it affects.

    Codes are stored in the database, so never rename one. `vhost` is empty if the object doesn't belong to a vhost, and
    `name` is empty if the object is the broker itself.
    """

    broker_id: int
    kind: str
    vhost: str
    name: str
    code: str

    @property
    def key(self) -> str:
        """The problem's ID in URLs and the API. It stays the same if the problem recurs."""
        text = "\0".join(map(str, self))
        return hashlib.sha256(text.encode(errors="replace")).hexdigest()[:KEY_LENGTH]

    @property
    def queue(self) -> str | None:
        return self.name if self.kind == "queue" else None

    @property
    def is_failure_group(self) -> bool:
        return self.code.startswith(FAILURE_PREFIX)

    @property
    def is_queue_condition(self) -> bool:
        """Whether the problem is about a queue itself, rather than about how Warren follows it."""
        return self.kind == "queue" and not self.is_failure_group and self.code not in _ABOUT_WARREN


# Health checks that are missing here use their own code.
_OF_CHECKS: dict[str, str] = {
    Code.NEVER_REACHED: "unreachable",
    Code.LATE: "unreachable",
    Code.MEMORY_ALARM: "memory",
    Code.MEMORY_HIGH: "memory",
    Code.DISK_ALARM: "disk",
    Code.DISK_LOW: "disk",
    Code.FILLING: BACKLOG,
    Code.NO_CONSUMER: BACKLOG,
    Code.STALLED: BACKLOG,
    Code.FALLING_BEHIND: BACKLOG,
    Code.STARVED: BACKLOG,
    Code.DEAD_LETTERS_GROW: BACKLOG,
}
# By kind of object, metric and direction.
_OF_RULES: dict[tuple[str, str, str], str] = {
    **{
        ("queue", metric, "above"): BACKLOG
        for metric in ("consumer_state", "growth", "time_lag", "ready", "total", "drain_time")
    },
    ("queue", "consumers", "below"): BACKLOG,
    ("queue", "losing_messages", "above"): Code.LOSING_MESSAGES.value,
    ("queue", "failure_ratio", "above"): Code.FAILING.value,
    ("queue", "down", "above"): Code.QUEUE_DOWN.value,
    ("node", "running", "below"): Code.NODE_DOWN.value,
    **{("node", metric, "above"): "memory" for metric in ("memory_alarm", "memory_share", "memory_used")},
    ("node", "disk_alarm", "above"): "disk",
    **{("node", metric, "below"): "disk" for metric in ("disk_margin", "disk_free")},
    **{("node", metric, "above"): Code.FILE_DESCRIPTORS.value for metric in ("fd_share", "fd_used")},
    **{("node", metric, "above"): Code.PROCESSES.value for metric in ("processes_share", "processes_used")},
    ("broker", "staleness", "above"): "unreachable",
    ("broker", "partitioned", "above"): Code.PARTITION.value,
    ("broker", "address_unreachable", "above"): Code.ADDRESS_UNREACHABLE.value,
    ("broker", "prometheus_unusable", "above"): Code.PROMETHEUS_UNUSABLE.value,
    ("broker", "vhosts_closed", "above"): Code.VHOST_CLOSED.value,
    ("broker", "probe_failed", "above"): Code.PROBE_FAILED.value,
}


def get_problem_code_for_health_check(check: str) -> str:
    return _OF_CHECKS.get(check, str(check))


def get_problem_code_for_alert_rule(kind: str, metric: str, direction: str) -> str:
    """Return the problem code for an alert rule. Rules with the same metric and direction share a code."""
    return _OF_RULES.get((kind, metric, direction)) or f"{kind}.{metric}.{direction}"


def build_problem_code_for_permission_issue(identity: Sequence[str]) -> str:
    """Return a code with a hash of `identity`, the values that distinguish this issue from others."""
    return FINDING_PREFIX + hashlib.sha256("\0".join(identity).encode(errors="replace")).hexdigest()[:32]


def parse_failure_group_id(code: str) -> int:
    """Return the ID of the failure group in a problem code, or 0 for any other code."""
    return int(code.removeprefix(FAILURE_PREFIX)) if code.startswith(FAILURE_PREFIX) else 0
