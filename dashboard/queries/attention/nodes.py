"""Nodes that need a person, in sentences: down, out of memory or disk, close to a limit. Pure."""

from __future__ import annotations

import math

from brokers.health.nodes import NodeFigures
from brokers.health.problem import Code, Problem
from dashboard import formats
from dashboard.queries.attention.problem_notice import ProblemNotice, notice_of
from dashboard.queries.figures.facts import BrokerFacts

# What a node can run out of: the end of the key, its name, and what happens at the limit.
_LIMITS = {
    Code.FILE_DESCRIPTORS: ("fd", "file descriptors", "no client can connect"),
    Code.PROCESSES: ("processes", "Erlang processes", "no connection, channel or queue can be opened"),
}
_BLOCKS = "the whole cluster blocks publishers"


def node_notice(facts: BrokerFacts, problem: Problem, node: NodeFigures) -> ProblemNotice:
    """Say what is wrong with a node."""

    def notice(key: str, short: str, sentence: str, why: str, event: str = "") -> ProblemNotice:
        """`event` is the kind of broker event that says since when it is so."""
        since_ms = facts.since(event, node.name) if event else None
        key, sentence = f"node.{node.slot}.{key}", f"on {facts.name} {sentence}"
        return notice_of(facts, key, problem, node.short, sentence, short=short, why=why, since_ms=since_ms)

    size, limit = formats.size(problem.value), formats.size(problem.limit)
    match problem.code:
        case Code.NODE_DOWN:
            running = f"{facts.nodes_running} of {len(facts.nodes)} nodes are running."
            why = f"{running} Queues without a replica on another node are unavailable."
            if math.isnan(facts.total("ready")):
                why += " Message totals that include them are incomplete and shown as unknown."
            return notice("down", "Node down", "is down", why, "node_down")
        case Code.MEMORY_ALARM:
            used = "" if node.memory_share is None else f"{size} used, limit {limit}. "
            why = f"{used}Publishers wait until the node uses less than its limit."
            return notice("memory", "Memory alarm", f"has a memory alarm: {_BLOCKS}", why, "memory_alarm")
        case Code.MEMORY_HIGH:
            used = formats.percent(problem.value / problem.limit)
            why = f"{size} used. At {limit} the cluster blocks publishers."
            return notice("memory", f"Memory at {used}", f"uses {used} of its memory limit", why)
        case Code.DISK_ALARM:
            free = "" if math.isnan(problem.value) or math.isnan(problem.limit) else f"{size} free, limit {limit}. "
            why = f"{free}Publishers wait until more disk is free."
            return notice("disk", "Disk alarm", f"has a disk alarm: {_BLOCKS}", why, "disk_alarm")
        case Code.DISK_LOW:
            why = f"{size} free. Below {limit} the cluster blocks publishers."
            return notice("disk", "Disk nearly full", "is running out of disk", why)
        case _:
            key, words, follows = _LIMITS[problem.code]
            used = formats.percent(problem.value / problem.limit)
            why = f"{formats.count(problem.value)} of {formats.count(problem.limit)} used. At the limit, {follows}."
            return notice(key, f"{words[0].upper()}{words[1:]} at {used}", f"uses {used} of its {words}", why)
