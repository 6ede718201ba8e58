"""Describes node problems: down, out of memory or disk space, or close to a limit."""

from __future__ import annotations

import math

from django.urls import reverse

from brokers.health.nodes import NodeFigures
from brokers.health.problem import Code, Problem
from dashboard import formats
from dashboard.queries.attention.problem_notice import ProblemNotice, notice_of
from dashboard.queries.figures.facts import BrokerFacts

# The key, the resource's name, and what happens at the limit.
_LIMITS = {
    Code.FILE_DESCRIPTORS: ("fd", "File descriptors", "clients can’t connect"),
    Code.PROCESSES: ("processes", "Erlang processes", "clients can’t open connections or declare queues"),
}
_BLOCKED = "Publishers are blocked on the whole cluster"


def node_notice(facts: BrokerFacts, problem: Problem, node: NodeFigures) -> ProblemNotice:
    """Describe a problem of a node."""

    def notice(key: str, title: str, detail: str, event: str = "") -> ProblemNotice:
        """`event` is the kind of broker event that marks the start of the problem."""
        since_ms = facts.since(event, node.name) if event else None
        key, url = f"node.{node.slot}.{key}", reverse("pages:cluster", args=[facts.id])
        return notice_of(facts, key, problem, title, detail, url=url, subject=node.short, since_ms=since_ms)

    size, limit = formats.size(problem.value), formats.size(problem.limit)
    match problem.code:
        case Code.NODE_DOWN:
            running = f"{facts.nodes_running} of {len(facts.nodes)} nodes are running."
            detail = f"{running} Queues without a replica on another node are unavailable."
            if math.isnan(facts.total("ready")):
                detail += " Message totals that include these queues are unknown."
            return notice("down", "Node down", detail, "node_down")
        case Code.MEMORY_ALARM:
            used = "" if node.memory_share is None else f"{size} used, limit {limit}. "
            return notice("memory", "Memory alarm", f"{used}{_BLOCKED} until memory is freed.", "memory_alarm")
        case Code.MEMORY_HIGH:
            detail = f"{size} used. Publishers will be blocked at {limit}."
            return notice("memory", f"Memory at {formats.percent(problem.value / problem.limit)}", detail)
        case Code.DISK_ALARM:
            free = "" if math.isnan(problem.value) or math.isnan(problem.limit) else f"{size} free, limit {limit}. "
            return notice("disk", "Disk alarm", f"{free}{_BLOCKED} until disk space is freed.", "disk_alarm")
        case Code.DISK_LOW:
            return notice("disk", "Low disk space", f"{size} free. Publishers will be blocked below {limit}.")
        case _:
            key, resource, effect = _LIMITS[problem.code]
            detail = f"{formats.count(problem.value)} of {formats.count(problem.limit)} used. At the limit, {effect}."
            return notice(key, f"{resource} at {formats.percent(problem.value / problem.limit)}", detail)
