"""Describes what a tap shows and what it can't see, or what to do if tracing is off."""

from collections.abc import Collection, Iterator
from dataclasses import dataclass
from typing import Final

from brokers.core.text.wording import join_names
from brokers.messages.tap.firehose import TRACE_EXCHANGE
from brokers.messages.tap.queue import describe_low_limit
from brokers.messages.tap.source import TapSource
from brokers.messages.tap.tracing import CRASH
from brokers.rabbitmq.errors import build_tracing_command
from brokers.rabbitmq.policies.policy import find_matching_policy

_OFF: Final = "Tracing is off in this vhost, so RabbitMQ makes no copies of its messages."
_COST: Final = (
    "Tracing adds about 7 to 22% to the broker’s CPU time for each message in the vhost, and 36 to 70% while someone "
    "is watching. It stays on until you disable it or the node restarts."
)


@dataclass(frozen=True, slots=True)
class TapPlan:
    can_start: bool
    summary: str
    blind_spots: tuple[str, ...] = ()
    # Those of the tap, or of enabling tracing.
    risks: tuple[str, ...] = ()
    enable_command: str = ""
    disable_command: str = ""

    @property
    def refusal(self) -> str:
        if not self.enable_command:
            return self.summary
        commands = f"To enable tracing, run `{self.enable_command}` on each node. To undo it, `{self.disable_command}`."
        return " ".join((self.summary, commands, *self.risks))


def build_plan(source: TapSource, nodes: Collection[str] = (), *, may_name_nodes: bool = False) -> TapPlan:
    """`nodes` have sent copies so far. If tracing is off, this queries the broker."""
    if source.is_stream:
        return TapPlan(True, "Warren reads new messages from the stream by offset. Other consumers are not affected.")
    if not source.is_traced:
        return _plan_without_tracing(source)
    arrival = "routed to this queue" if source.target.kind == "queue" else "published to this exchange"
    summary = f"RabbitMQ’s firehose sends Warren a copy of each message that is {arrival}. Routing is not affected."
    blind_spots = tuple(_describe_blind_spots(source, nodes, may_name_nodes=may_name_nodes))
    risk = "The copies can slow a busy broker."
    if source.target.kind == "queue":
        risk += " To find this queue’s messages, Warren receives those of the whole vhost."
    return TapPlan(True, summary, blind_spots, (risk,))


def _plan_without_tracing(source: TapSource) -> TapPlan:
    place = "the queue" if source.target.kind == "queue" else "a bound queue"
    summary = f"{_OFF} You can peek at the messages that are waiting in {place}."
    has_had_amqp10 = source.fetch_has_had_amqp10()
    if has_had_amqp10:
        return TapPlan(False, f"{summary} Leave tracing off, because this broker has had AMQP 1.0 clients. {CRASH}")
    if has_had_amqp10 is None:
        unknown = "Warren can’t tell whether tracing is safe, because not every node reported its clients’ protocols."
        return TapPlan(False, f"{summary} {unknown} {CRASH}")
    vhost = source.target.vhost
    risks = [_COST, f"{CRASH} Warren found no such client on this broker."]
    policies = source.policies
    exchange = TRACE_EXCHANGE.decode()
    policy = find_matching_policy(policies.policies, vhost, exchange, kind="exchange", version=policies.version)
    if policy and policy.keys.get("alternate-exchange"):
        flood = "Otherwise, its alternate exchange gets a copy of every message."
        risks.insert(0, f"First exclude {exchange} from the policy {policy.name}. {flood}")
    return TapPlan(
        can_start=False,
        summary=summary,
        risks=tuple(risks),
        enable_command=build_tracing_command(vhost, enable=True),
        disable_command=build_tracing_command(vhost, enable=False),
    )


def _describe_blind_spots(source: TapSource, nodes: Collection[str], *, may_name_nodes: bool) -> Iterator[str]:
    if source.target.kind == "queue":
        yield "Messages that RabbitMQ dead-letters to this queue, because it traces only what clients publish."
    else:
        yield "Messages that come from another exchange or by dead-lettering, or over the stream protocol."
    if not nodes and source.node_count != 1:
        yield "Messages that are published through a node on which tracing is off. No node has sent a copy yet."
    elif len(nodes) != source.node_count and nodes:
        senders = f"{len(nodes)} of {source.node_count or 'the'} nodes"
        names = f": {join_names(sorted(nodes))}" if may_name_nodes else ""
        yield f"Messages that are published through a node on which tracing is off. Copies came from {senders}{names}."
    if warning := describe_low_limit(source.policies, source.target.vhost, source.tap_name):
        yield warning
