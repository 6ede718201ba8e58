"""Verdicts of *Test connection*: from what was found to a step with its sentence and remedy. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from enum import StrEnum

from brokers.rabbitmq.capabilities import Capabilities, no_listener_reason, of_one_broker, reach_nodes
from brokers.rabbitmq.errors import BrokerError, ErrorKind, clipped, grant_command, quoted, set_tags_command
from brokers.rabbitmq.handshake import Handshake
from brokers.rabbitmq.identity import Identity
from brokers.rabbitmq.node_addresses import is_loopback
from brokers.rabbitmq.structs import Node, Overview, Whoami

_SOON_DAYS = 21
_PROMETHEUS_ON = "rabbitmq-plugins enable rabbitmq_prometheus"


class Verdict(StrEnum):
    """How a step went; idle: it was not tried."""

    OK = "ok"
    WARNING = "warning"
    CRITICAL = "critical"
    IDLE = "idle"


@dataclass(frozen=True, slots=True)
class FeatureCheck:
    """Whether a feature works in all tested vhosts (ok), in some (warning) or in none (idle), and what is missing."""

    name: str
    verdict: Verdict
    missing: str = ""


@dataclass(frozen=True, slots=True)
class CheckStep:
    """One step: what was found, what to do about it, and commands for a shell on the broker. `seconds` it took."""

    name: str
    verdict: Verdict
    sentence: str
    remedy: str = ""
    commands: tuple[str, ...] = ()
    seconds: float = 0.0
    # What kind of failure ended the check here.
    kind: ErrorKind | None = None
    features: tuple[FeatureCheck, ...] = ()


def name_step(host: str, addresses: Sequence[str]) -> CheckStep:
    """Say what the name is resolved to."""
    distinct = list(dict.fromkeys(addresses))
    if distinct == [host]:
        return CheckStep("Name", Verdict.OK, f"{host} is an address; there is no name to look up.")
    more = f" and {len(distinct) - 4} more" if len(distinct) > 4 else ""
    return CheckStep("Name", Verdict.OK, f"{host} is {', '.join(distinct[:4])}{more}.")


def plain_step(addresses: Sequence[str]) -> CheckStep:
    """Say what it means that TLS is not used."""
    if all(is_loopback(address) for address in addresses):
        return CheckStep("TLS", Verdict.OK, "Not used; nothing leaves this machine.")
    return CheckStep(
        "TLS",
        Verdict.WARNING,
        "Not used: user and password cross the network in the clear.",
        "Enter the TLS listener's address with https:// (port 15671 unless it was changed), "
        "or keep it so where the network between is your own.",
    )


def tls_step(handshake: Handshake, now: datetime) -> CheckStep:
    """Say what was agreed on with a server whose certificate was checked."""
    certificate = handshake.certificate
    if certificate is None:
        return CheckStep("TLS", Verdict.OK, f"{handshake.protocol}; the certificate passed the check.")
    days = certificate.days_left(now)
    signer = "itself" if certificate.self_signed else quoted(certificate.issuer, 80)
    until = f"valid until {certificate.ends:%Y-%m-%d}"
    sentence = (
        f"{handshake.protocol}; the certificate is for {certificate.listed_names()}, signed by {signer}, {until}."
    )
    if days < _SOON_DAYS:
        left = f"It expires in {days} days." if days > 1 else "It expires within two days."
        return CheckStep(
            "TLS", Verdict.WARNING, f"{sentence} {left}", "Renew it on the broker before then: calls fail after it."
        )
    return CheckStep("TLS", Verdict.OK, sentence)


def unchecked_tls_step(handshake: Handshake, refusal: BrokerError | None) -> CheckStep:
    """Say what it means that the certificate was not checked; `refusal` is what a check says, None: it passes."""
    if refusal is None:
        return CheckStep(
            "TLS",
            Verdict.WARNING,
            f"{handshake.protocol}, without a check of the certificate, though it would pass one.",
            "Switch the check of the server's certificate on.",
        )
    return CheckStep(
        "TLS",
        Verdict.WARNING,
        f"{handshake.protocol}, without a check of the certificate: who stands in between can read the password. "
        f"A check says: {refusal.sentence}",
        refusal.remedy,
    )


def tags_step(user: Whoami) -> CheckStep | None:
    """Judge the user's tags; None where they are as they should be, and the vhosts are to be looked at."""
    if "administrator" in user.tag_set:
        sentence = f"{who(user)} is an administrator and sees everything. Watching needs the tag monitoring only."
        return CheckStep("Rights", Verdict.OK, sentence)
    if "monitoring" in user.tag_set:
        return None
    return CheckStep(
        "Rights",
        Verdict.CRITICAL,
        f"{who(user)} lacks the tag monitoring: nodes, listeners and most vhosts stay unseen.",
        "Give it the tag. It allows looking at statistics, and touches no message.",
        (set_tags_command(user.name, {*user.tag_set, "monitoring"}),),
    )


def vhosts_step(user: Whoami, vhosts: int, readable: Mapping[str, bool]) -> CheckStep:
    """Judge which of `vhosts` the user looks into; `readable` has those that were tried."""
    tagged = f"{who(user)} has the tag monitoring"
    closed = [vhost for vhost, is_open in readable.items() if not is_open]
    if not vhosts:
        return CheckStep("Rights", Verdict.OK, f"{tagged}. The broker has no vhost.")
    if not closed:
        count = len(readable)
        many = f"all {vhosts} vhosts" if count == vhosts else f"{count} of {vhosts} vhosts that were tried"
        return CheckStep("Rights", Verdict.OK, f"{tagged} and looks into {'its one vhost' if vhosts == 1 else many}.")
    names = ", ".join(quoted(vhost, 60) for vhost in closed[:5]) + (" and more" if len(closed) > 5 else "")
    where = f"{len(closed)} of {len(readable)} vhosts" if len(readable) > 1 else "its one vhost"
    return CheckStep(
        "Rights",
        Verdict.WARNING,
        f"{tagged}, and no permission row in {where}: {names}. What is defined there stays unknown.",
        "Give it an empty row in each: it opens the vhost to looking and allows nothing in it.",
        tuple(grant_command(vhost, user.name) for vhost in closed),
    )


def plugins_step(capabilities: Capabilities, management: str, nodes: Sequence[Node]) -> CheckStep:
    """Judge version, plugins and nodes; `management` is the management plugin's version."""
    down = [node.name for node in nodes if node.running is False]
    without = [
        node.name
        for node in nodes
        if node.enabled_plugins is not None and node.running and "rabbitmq_prometheus" not in node.enabled_plugins
    ]
    version = f"{capabilities.product} {clipped(capabilities.version, 40)}".strip()
    plugin = f" with management {clipped(management, 40)}" if management and management != capabilities.version else ""
    many = f" on {len(nodes)} nodes" if len(nodes) > 1 else ""
    trouble = list(capabilities.remarks)
    if down:
        trouble.append(f"{_named(down)} {'is' if len(down) == 1 else 'are'} down.")
    if without:
        trouble.append(f"The plugin rabbitmq_prometheus is off on {_named(without)}.")
    return CheckStep(
        "Plugins",
        Verdict.WARNING if trouble else Verdict.OK,
        " ".join([f"{version}{plugin}{many}.", *trouble]),
        "Switch it on there; no restart is needed." if without else "",
        (_PROMETHEUS_ON,) if without else (),
    )


def no_listener_step(user: Whoami, overview: Overview) -> CheckStep:
    """Say what it means that no Prometheus listener is known."""
    if overview.disable_stats:
        return CheckStep("Prometheus", Verdict.WARNING, *no_listener_reason(overview))
    if not user.tag_set & {"monitoring", "administrator"}:
        sentence = "The broker tells its listeners to users with the tag monitoring only."
        remedy = "Give the user the tag, or enter the Prometheus addresses."
        return CheckStep("Prometheus", Verdict.IDLE, sentence, remedy)
    return CheckStep(
        "Prometheus",
        Verdict.WARNING,
        "No node has a Prometheus listener. The management API is asked instead, which costs the broker far more.",
        "Switch the plugin on, on every node; no restart is needed.",
        (_PROMETHEUS_ON,),
    )


def prometheus_steps(
    capabilities: Capabilities, nodes: Sequence[Node], answers: Mapping[str, Identity | BrokerError]
) -> Iterator[CheckStep]:
    """Judge each node's Prometheus endpoint by what answered at which address."""
    answers = of_one_broker(answers, capabilities.identity, capabilities.members)
    reached, failed = reach_nodes(capabilities.addresses, answers)
    down = {node.name for node in nodes if node.running is False}
    for node, address in sorted(reached.items()):
        if node not in failed:
            yield CheckStep(_prometheus_of(node), Verdict.OK, f"It answers at {address}.")
    for node, error in sorted(failed.items()):
        name = _prometheus_of(node) if node else "Prometheus"
        if node in down:
            yield CheckStep(name, Verdict.WARNING, "The node is down.", "Start it; it is asked again by itself.")
        else:
            follows = " The queues it leads stay unknown." if reached else " The management API is asked instead."
            yield CheckStep(name, Verdict.CRITICAL, f"{error.sentence}{follows}", error.remedy)
    for address in capabilities.addresses.get("", ()):
        answer = answers.get(address)
        if isinstance(answer, BrokerError) and "" not in failed:
            yield CheckStep(f"Prometheus at {address}", Verdict.CRITICAL, answer.sentence, answer.remedy)
    for node in sorted(node.name for node in nodes if node.running and "" in capabilities.addresses and reached):
        if node not in reached:
            sentence = "None of the entered addresses answers for it, so the queues it leads stay unknown."
            yield CheckStep(_prometheus_of(node), Verdict.CRITICAL, sentence, "Add its Prometheus address.")


def amqp_step(where: str, addresses: Sequence[str], *, tls: bool, verified: bool) -> CheckStep:
    """Report the listener for messages. `verified`: the management API showed a connection to it."""
    broker = "It is the same broker." if verified else "No vhost could be opened, so the broker is not verified."
    if tls:
        return CheckStep("AMQP", Verdict.OK, f"{where} speaks AMQP with TLS. {broker}")
    if all(is_loopback(address) for address in addresses):
        return CheckStep("AMQP", Verdict.OK, f"{where} speaks AMQP; nothing leaves this machine. {broker}")
    return CheckStep(
        "AMQP",
        Verdict.WARNING,
        f"{where} speaks AMQP without TLS: user, password and messages cross the network in the clear. {broker}",
        "Enter the TLS listener's URL with amqps:// (port 5671 unless it was changed), "
        "or keep it so if the network in between is your own.",
    )


def optional(step: CheckStep) -> CheckStep:
    """Return a step of acting for a broker without an acting user: nothing is wrong where it fails."""
    if step.verdict in {Verdict.OK, Verdict.IDLE}:
        return step
    return replace(step, verdict=Verdict.IDLE, sentence=f"{step.sentence} Monitoring works without AMQP.")


def who(user: Whoami) -> str:
    """Return the user's name for a sentence."""
    return clipped(user.name, 80) or "The user"


def _prometheus_of(node: str) -> str:
    return f"Prometheus of {clipped(node, 80)}"


def _named(nodes: Sequence[str]) -> str:
    more = f" and {len(nodes) - 3} more" if len(nodes) > 3 else ""
    return ", ".join(clipped(node, 80) for node in nodes[:3]) + more
