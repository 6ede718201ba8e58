"""Structs for node details, health checks and other cluster information in the management API."""

from typing import Any, Final

from brokers.rabbitmq.management.structs import ApiStruct, MaybeDict

CERTIFICATE_CHECK: Final = "certificate-expiration/1/months"
# RabbitMQ's health checks, as URL path and description.
HEALTH_CHECKS: Final = {
    "alarms": "No node has a memory or disk alarm",
    "virtual-hosts": "All vhosts are running",
    "quorum-queues-without-elected-leaders/all-vhosts": "Every quorum queue has a leader",
    "metadata-store/initialized": "The metadata store is ready",
    "is-in-service": "The node is in service",
    "below-node-connection-limit": "The node is below its connection limit",
    CERTIFICATE_CHECK: "No TLS certificate expires within a month",
}
# Each memory entry belongs to the first category with a matching name prefix.
_MEMORY_KINDS: Final = {
    "Connections and channels": ("connection_",),
    "Classic queues": ("queue_", "msg_index"),
    "Quorum queues": ("quorum_",),
    "Streams": ("stream_",),
    "Message bodies and other binaries": ("binary",),
    "Statistics": ("metrics", "mgmt_db"),
    "Metadata": ("mnesia", "metadata_store"),
    "Plugins": ("plugins",),
    "Code and atoms": ("code", "atom"),
    "Reserved, not in use": ("allocated_unused", "reserved_unallocated"),
    "Other": ("",),
}


class DeprecatedFeature(ApiStruct, frozen=True, kw_only=True):
    """A feature that a later RabbitMQ version will deny or remove."""

    name: str = ""
    desc: str = ""


class AuthAttempts(ApiStruct, frozen=True, kw_only=True):
    """Authentication attempts for one protocol since the node started."""

    protocol: str = ""
    auth_attempts: int | None = None
    auth_attempts_failed: int | None = None


class NodeDetail(ApiStruct, frozen=True, kw_only=True):
    """A node's details. Sizes are in bytes and `uptime` is in milliseconds.

    `memory` is a string if the node could not compute its memory breakdown.
    """

    running: bool | None = None
    being_drained: bool | None = None
    mem_alarm: bool | None = None
    disk_free_alarm: bool | None = None
    memory: dict[str, Any] | str | None = None
    mem_used: float | None = None
    mem_limit: float | None = None
    disk_free: float | None = None
    disk_free_limit: float | None = None
    fd_used: float | None = None
    fd_total: float | None = None
    proc_used: float | None = None
    proc_total: float | None = None
    run_queue: float | None = None
    processors: float | None = None
    uptime: float | None = None
    partitions: tuple[str, ...] = ()
    enabled_plugins: tuple[str, ...] = ()
    config_files: tuple[str, ...] = ()
    log_files: tuple[str, ...] = ()
    db_dir: str = ""

    def group_memory_by_category(self) -> list[tuple[str, int]]:
        """Return the memory use in bytes for each category, largest first."""
        sums: dict[str, int] = {}
        for part, size in self.memory.items() if isinstance(self.memory, dict) else ():
            if isinstance(size, int) and size > 0:
                kind = next(kind for kind, beginnings in _MEMORY_KINDS.items() if part.startswith(beginnings))
                sums[kind] = sums.get(kind, 0) + size
        return sorted(sums.items(), key=lambda item: -item[1])


class ExpiringListener(ApiStruct, frozen=True, kw_only=True):
    """A listener whose certificates expire soon. The dates are lists of UTC times, or else an error."""

    node: str = ""
    protocol: str = ""
    port: int | None = None
    certfile_expires_on: Any = None
    cacertfile_expires_on: Any = None


class LimitsInfo(ApiStruct, frozen=True, kw_only=True):
    """The limits of a vhost or of a user, such as `{"max-connections": 20}`."""

    vhost: str = ""
    user: str = ""
    value: MaybeDict = None


class CriticalQueue(ApiStruct, frozen=True, kw_only=True):
    """A queue that has no replica to spare. The type `process` stands for a component, such as the metadata store."""

    name: str = ""
    virtual_host: str = ""
    type: str = ""


class HealthCheck(ApiStruct, frozen=True, kw_only=True):
    """The result of a health check. `status` is `ok` if the check passed."""

    status: str = ""
    reason: str = ""
    # The node's connection limit, or "infinity". RabbitMQ 4.3 omits it.
    limit: int | str | None = None
    expired: tuple[ExpiringListener, ...] = ()
    queues: tuple[CriticalQueue, ...] = ()
