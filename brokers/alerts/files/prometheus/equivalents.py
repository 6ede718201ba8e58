"""Suggests a built-in rule or health check to replace a Prometheus rule that can't be converted."""

import re
from typing import Final

# The first match wins. The values are names in brokers/alerts/rules/built_in.py.
BUILT_IN_RULES: Final = {
    r"partitions|erlang_vm_dist_node_state|unreachable_cluster_peers": "Network partition",
    r"queue_consumers": "Backlog without consumers",
    r"head_message_timestamp": "Messages wait too long",
    r"rabbitmq_\w*disk_(space|free)": "Disk runs low within a day",
    r"rabbitmq_\w*(resident_memory|node_mem)": "Memory runs out",
    r"rabbitmq_\w*(_fds|fd_used|file_descriptor|sockets)": "File descriptors run out",
    r"rabbitmq_connections_(opened|closed)": "Connection churn",
    r"messages_redelivered": "High redelivery ratio",
    r"messages_unack": "Many unacknowledged messages",
    r"messages_dead_lettered|queue=~?\"[^\"]*(dlq|dead)": "Dead letters arrive",
    r"queue_messages(_ready)?\b": "Backlog grows",
    r"queue_state": "Queue down",
    r"rabbitmq_up\b|absent\(": "No answer from a broker",
    r"\bup ?\{|rabbitmq_running|statefulset_status_replicas_ready": "Node down",
}


def suggest_equivalent(expression: str) -> str:
    """Return a sentence that names the closest built-in rule or health check, or "" if there is none."""
    if not re.search(r"rabbit|erlang_vm", expression, re.IGNORECASE):
        return ""
    if "unroutable" in expression:
        return "Warren detects unroutable messages without a rule."
    name = next((name for pattern, name in BUILT_IN_RULES.items() if re.search(pattern, expression)), "")
    return f"The closest built-in rule is “{name}”." if name else ""
