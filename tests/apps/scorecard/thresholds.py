"""Evaluates common fixed thresholds on a recording.

The values and durations are those of the RabbitMQ rules in https://github.com/samber/awesome-prometheus-alerts.
"""

from collections.abc import Iterator
from dataclasses import replace
from typing import NamedTuple

from tests.apps.scorecard.recording import Recording

# The published limit, and one that suits the workloads' low rates.
LIMITS = (1000, 100)


class Alert(NamedTuple):
    rule: str
    vhost: str
    # A queue, the user of a channel, or "" for a node.
    name: str
    at_s: float


def evaluate_thresholds(recording: Recording, limit: int) -> list[Alert]:
    """Return an alert for each time that a rule starts firing."""
    # A request that the recorder lost must not restart a rule's duration.
    responses = {url: [one for one in each if one["status"] == 200] for url, each in recording.responses.items()}
    recording = replace(recording, responses=responses)
    alerts, since_s, firing = [], {}, set()
    for at_s in recording.polls:
        since_s = {breach: since_s.get(breach, at_s) for breach in _list_breaches(recording, limit, at_s)}
        before, firing = firing, {breach for breach, start_s in since_s.items() if at_s - start_s >= breach[3]}
        alerts += [Alert(*breach[:3], at_s) for breach in sorted(firing - before)]
    return alerts


def _list_breaches(recording: Recording, limit: int, at_s: float) -> Iterator[tuple[str, str, str, int]]:
    """Yield the rule, vhost and name of each breach, and the seconds for which it must last."""
    for queue in recording.list_items("queues", at_s):
        if queue.get("type") == "stream":  # Its depth is its retention.
            continue
        rules = {
            "depth": queue.get("messages_ready", 0) > limit,
            "unacked": queue.get("messages_unacknowledged", 0) > limit,
            # Anyone would exclude the queues that aren't meant to have consumers.
            "no consumers": queue.get("consumers") == 0
            and not queue["name"].endswith((".dlq", ".XQ", "_error", ".wait", ".later")),
        }
        yield from ((rule, queue["vhost"], queue["name"], 60) for rule, is_breached in rules.items() if is_breached)
    earlier = _count_unroutable(recording, at_s - 60)
    for channel, count in _count_unroutable(recording, at_s).items():
        if count > earlier.get(channel, 0):
            yield "unroutable", *channel[:2], 120
    for node in recording.list_items("nodes", at_s):
        if not node.get("running"):
            yield "node down", "", "", 0
        elif node.get("mem_used", 0) > 0.9 * node.get("mem_limit", 0):
            yield "memory", "", "", 120
    # The workloads open about 100 connections, so this limit is not lowered.
    if len(recording.list_items("connections", at_s)) > LIMITS[0]:
        yield "connections", "", "", 120


def _count_unroutable(recording: Recording, at_s: float) -> dict[tuple[str, str, str], int]:
    return {
        (one["vhost"], one["user"], one["name"]): stats.get("drop_unroutable", 0) + stats.get("return_unroutable", 0)
        for one in recording.list_items("channels", at_s)
        if (stats := one.get("message_stats"))
    }
