"""What to do about each failed health check."""

from __future__ import annotations

from brokers.health.problem import Code

_UNREACHABLE = "Check that the broker is running and that Warren can reach its management URL."
_MEMORY = "Drain the longest queues, or give the node more memory."
_DISK = "Free up disk space on the node, or drain the longest queues."
_FULL = "Start or add consumers. To keep the messages meanwhile, raise the length limit or add a dead-letter exchange."

ADVICE = {
    Code.NEVER_REACHED: _UNREACHABLE,
    Code.UNREACHABLE: _UNREACHABLE,
    Code.ADDRESS_UNREACHABLE: "Check that the node is running, or enter another node’s URL in the broker’s settings.",
    Code.NOT_STORED: "Free up disk space for Warren’s database.",
    Code.PARTITION: "Choose the partition that you trust most, and restart the nodes in the other partitions.",
    Code.PROBE_FAILED: "Open Cluster › Flow probe to see which step is failing.",
    Code.NODE_DOWN: "Start the node, and check its log to see why it stopped.",
    Code.MEMORY_ALARM: _MEMORY,
    Code.MEMORY_HIGH: _MEMORY,
    Code.DISK_ALARM: _DISK,
    Code.DISK_LOW: _DISK,
    Code.FILE_DESCRIPTORS: "Check for clients that open too many connections, or raise the node’s limit.",
    Code.PROCESSES: "Check for clients that open too many connections, channels or queues.",
    Code.QUEUE_DOWN: "Start the nodes that host the queue. A quorum queue needs a majority of its replicas.",
    Code.LOSING_MESSAGES: _FULL,
    Code.FILLING: _FULL,
    Code.STUCK_CONSUMER: "Restart the stuck consumer, or close its connection so that its messages are redelivered.",
    Code.NO_CONSUMER: "Start the application that consumes the queue, and check its logs to see why it stopped. "
    "If the queue is processed in batches, set its work pattern.",
    Code.STALLED: "Check the consumer’s logs and dependencies. If it hangs, restart it or close its connection. "
    "If jobs normally take this long, set the queue’s work pattern.",
    Code.FALLING_BEHIND: "Add consumers, or find out what is slowing them down.",
    Code.DEAD_LETTERS_GROW: "Open the failure groups to see why the messages failed. Replay them after the fix.",
    Code.FAILING: "Check the consumer’s errors, and fix or roll back the cause. Then replay any dead letters.",
    Code.REDELIVERY_LOOP: "Make the consumer reject the failing message without requeuing it. To keep the message, "
    "the queue needs a dead-letter exchange. A quorum queue’s delivery limit also ends a loop, but RabbitMQ 4.3 "
    "doesn’t count basic.nack toward it. Restarting the consumer won’t help.",
    Code.EXPIRING: "Start or add consumers, or raise the message TTL.",
}
