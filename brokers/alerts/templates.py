"""Rules that most installations want, ready to be switched on: so tuned that idle brokers and deploys stay quiet."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from brokers.alerts.document import RuleDocument


@dataclass(frozen=True, slots=True)
class Template:
    """A ready-made rule, and why one wants it."""

    why: str
    document: RuleDocument

    @property
    def is_problem(self) -> bool:
        """What it is about is listed under *Problems*."""
        return self.document.name not in _BESIDES


# What is watched and is no problem by itself.
_BESIDES = {"Messages wait too long", "Many unacknowledged messages", "Unroutable messages", "Connection churn"}


def _template(why: str, **fields: Any) -> Template:
    return Template(why, RuleDocument.model_validate(fields))


TEMPLATES: tuple[Template, ...] = (
    _template(
        "Messages wait and nobody takes them.",
        name="Backlog without consumers",
        note="Start the queue's consumers. Their logs say why they left.",
        measure="consumer_state",
        **{"is": "stopped", "for": "10m"},
    ),
    _template(
        "Consumers have acknowledged nothing for 20 minutes. RabbitMQ closes their channels after 30.",
        name="Consumers stalled",
        note="Look at the logs of the consumers. If one hangs, close its connection on the queue's page: its "
        "messages go to the others.",
        measure="consumer_state",
        **{"is": "stalled", "for": "20m"},
    ),
    _template(
        "The oldest message waits for longer than half an hour, which few jobs take.",
        name="Messages wait too long",
        note="See on the queue's page whether consumers are missing or too slow. Start more of them, or find "
        "out what holds them up.",
        measure="time_lag",
        **{"above": 1800, "for": "5m", "clear": 600},
    ),
    _template(
        "A backlog has grown for a quarter of an hour.",
        name="Backlog grows",
        note="More is published than consumed. Start more consumers, or find out what slows them down.",
        measure="growth",
        **{"above": 60, "for": "15m", "clear": 0},
    ),
    _template(
        "Messages fail: dead letters keep arriving.",
        name="Dead letters arrive",
        note="Look at the newest dead letters: they say why they failed. Replay them when the cause is mended.",
        measure="growth",
        dead_letters=True,
        **{"above": 0, "for": "1m"},
    ),
    _template(
        "Consumers hold more and more messages without acknowledging them.",
        name="Many unacknowledged messages",
        note="See whether the consumers acknowledge at all, and give them a prefetch.",
        measure="unacked",
        **{"above": 10_000, "for": "10m", "clear": 5_000},
    ),
    _template(
        "Messages lead to no queue: they are lost unless their publisher handles returns.",
        name="Unroutable messages",
        note="Look for a missing binding, or a queue that was deleted.",
        measure="unroutable_rate",
        kind="vhost",
        **{"above": 0, "for": "1m"},
    ),
    _template(
        "A queue is full, and what no longer fits is lost.",
        name="Queue loses messages",
        note="Start more consumers, raise the queue's limit, or give it a dead-letter exchange.",
        measure="losing_messages",
        severity="critical",
        **{"above": 0, "for": "1m"},
    ),
    _template(
        "Nothing goes into a queue and nothing comes out.",
        name="Queue down",
        note="Start the nodes that hold the queue. A quorum queue needs most of them.",
        measure="down",
        severity="critical",
        **{"above": 0, "for": "1m"},
    ),
    _template(
        "Nodes of a cluster have lost contact, and each side works on its own.",
        name="Network partition",
        note="Restart the nodes of the side that you trust less.",
        measure="partitioned",
        kind="broker",
        severity="critical",
        above=0,
    ),
    _template(
        "The broker blocks all publishers.",
        name="Memory alarm",
        note="Consume or delete what waits in the longest queues, or give the node more memory. Publishers "
        "wait until then.",
        measure="memory_alarm",
        kind="node",
        severity="critical",
        above=0,
    ),
    _template(
        "The broker blocks all publishers.",
        name="Disk alarm",
        note="Free disk space on the node, or consume what waits in the longest queues. Publishers wait until then.",
        measure="disk_alarm",
        kind="node",
        severity="critical",
        above=0,
    ),
    _template(
        "Free disk will reach the limit within a day, and the broker will block publishers then.",
        name="Disk runs low within a day",
        note="Free disk space on the node before its limit is reached.",
        measure="disk_margin",
        kind="node",
        **{"below": 1, "predict": "24h", "for": "30m"},
    ),
    _template(
        "At the limit the broker blocks all publishers.",
        name="Memory runs out",
        note="Consume or delete what waits in the longest queues, or give the node more memory.",
        measure="memory_share",
        kind="node",
        **{"above": 0.8, "for": "5m"},
    ),
    _template(
        "At the limit no connection, channel or queue can be opened.",
        name="Erlang processes run out",
        note="Look for clients that open too many connections, channels or queues.",
        measure="processes_share",
        kind="node",
        **{"above": 0.8, "for": "5m"},
    ),
    _template(
        "At the limit no client can connect.",
        name="File descriptors run out",
        note="Look for clients that open too many connections, or raise the node's limit.",
        measure="fd_share",
        kind="node",
        **{"above": 0.8, "for": "5m"},
    ),
    _template(
        "A node of the cluster is down.",
        name="Node down",
        note="Start the node. Its log says why it stopped.",
        measure="running",
        kind="node",
        severity="critical",
        **{"below": 1, "for": "1m"},
    ),
    _template(
        "Clients connect and disconnect all the time, which costs more than what they do.",
        name="Connection churn",
        note="Find the client that reconnects all the time, and have it keep its connection.",
        measure="connection_open_rate",
        kind="broker",
        **{"above": 20, "for": "10m"},
    ),
    _template(
        "Warren has to ask another node, and can't if that one goes too.",
        name="Management address unreachable",
        note="See whether the node runs, or enter the address of another one in the broker's settings.",
        measure="address_unreachable",
        kind="broker",
        **{"above": 0, "for": "5m"},
    ),
    _template(
        "Without a node's Prometheus endpoint Warren knows less, and asking costs the broker more.",
        name="Prometheus endpoint unusable",
        note="Enable the plugin rabbitmq_prometheus on the node, or enter its address in the broker's settings.",
        measure="prometheus_unusable",
        kind="broker",
        severity="notice",
        **{"above": 0, "for": "15m"},
    ),
    _template(
        "What happens in a vhost that Warren can't read triggers no other rule.",
        name="Vhosts can't be read",
        note="Give Warren's user a permission row in them. The broker's page has the command.",
        measure="vhosts_closed",
        kind="broker",
        severity="notice",
        **{"above": 0, "for": "15m"},
    ),
    _template(
        "Warren gets no answer, so no other rule on the broker can be evaluated.",
        name="No answer from a broker",
        note="See whether the broker runs, and whether Warren reaches its address.",
        measure="staleness",
        kind="broker",
        severity="critical",
        **{"above": 60, "for": "1m"},
    ),
    _template(
        "Messages don’t get through, though the broker may look healthy. Switch on *Probe every minute* first.",
        name="Flow probe fails",
        note="The broker's page *Flow probe* says which step fails, and what to do.",
        measure="probe_failed",
        kind="broker",
        severity="critical",
        **{"above": 0, "for": "1m"},
    ),
)
