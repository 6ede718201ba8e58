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
        return CheckStep("DNS", Verdict.OK, f"{host} is an IP address, so no lookup is needed.")
    more = f" and {len(distinct) - 4} more" if len(distinct) > 4 else ""
    return CheckStep("DNS", Verdict.OK, f"{host} resolves to {', '.join(distinct[:4])}{more}.")


def plain_step(addresses: Sequence[str]) -> CheckStep:
    """Say what it means that TLS is not used."""
    if all(is_loopback(address) for address in addresses):
        return CheckStep("TLS", Verdict.OK, "Not used. The connection is local.")
    return CheckStep(
        "TLS",
        Verdict.WARNING,
        "Not used. Credentials are sent unencrypted.",
        "Unless you trust the network, use an https:// URL (port 15671 by default).",
    )


def tls_step(handshake: Handshake, now: datetime) -> CheckStep:
    """Say what was agreed on with a server whose certificate was checked."""
    certificate = handshake.certificate
    if certificate is None:
        return CheckStep("TLS", Verdict.OK, f"{handshake.protocol}. The certificate is valid.")
    days = certificate.days_left(now)
    signer = "itself" if certificate.self_signed else quoted(certificate.issuer, 80)
    until = f"valid until {certificate.ends:%Y-%m-%d}"
    sentence = (
        f"{handshake.protocol}. The certificate is for {certificate.listed_names()}, signed by {signer}, {until}."
    )
    if days < _SOON_DAYS:
        left = f"It expires in {days} days." if days > 1 else "It expires within two days."
        return CheckStep(
            "TLS",
            Verdict.WARNING,
            f"{sentence} {left}",
            "Renew the certificate before it expires, or requests will fail.",
        )
    return CheckStep("TLS", Verdict.OK, sentence)


def unchecked_tls_step(handshake: Handshake, refusal: BrokerError | None) -> CheckStep:
    """Say what it means that the certificate was not checked; `refusal` is what a check says, None: it passes."""
    if refusal is None:
        return CheckStep(
            "TLS",
            Verdict.WARNING,
            f"{handshake.protocol}. Certificate verification is disabled, but the certificate is valid.",
            "Enable “Verify the server's certificate”.",
        )
    return CheckStep(
        "TLS",
        Verdict.WARNING,
        f"{handshake.protocol}. Certificate verification is disabled, so an attacker could intercept the password. "
        f"Verification would fail: {refusal.sentence}",
        refusal.remedy,
    )


def tags_step(user: Whoami) -> CheckStep | None:
    """Judge the user's tags; None where they are as they should be, and the vhosts are to be looked at."""
    if "administrator" in user.tag_set:
        sentence = f"{who(user)} is an administrator. The monitoring tag would be enough for this user."
        return CheckStep("Permissions", Verdict.OK, sentence)
    if "monitoring" in user.tag_set:
        return None
    return CheckStep(
        "Permissions",
        Verdict.CRITICAL,
        f"{who(user)} lacks the monitoring tag, so Warren can't see nodes, listeners or most vhosts.",
        "Add the tag. It grants access to statistics, but not to messages.",
        (set_tags_command(user.name, {*user.tag_set, "monitoring"}),),
    )


def vhosts_step(user: Whoami, vhosts: int, readable: Mapping[str, bool]) -> CheckStep:
    """Judge which of `vhosts` the user looks into; `readable` has those that were tried."""
    tagged = f"{who(user)} has the monitoring tag"
    closed = [vhost for vhost, is_open in readable.items() if not is_open]
    if not vhosts:
        return CheckStep("Permissions", Verdict.OK, f"{tagged}. The broker has no vhosts.")
    if not closed:
        count = len(readable)
        many = f"all {vhosts} vhosts" if count == vhosts else f"every tested vhost ({count} of {vhosts})"
        return CheckStep(
            "Permissions", Verdict.OK, f"{tagged} and can access {'the only vhost' if vhosts == 1 else many}."
        )
    names = ", ".join(quoted(vhost, 60) for vhost in closed[:5]) + (" and more" if len(closed) > 5 else "")
    where = f"{len(closed)} of {len(readable)} vhosts" if len(readable) > 1 else "the only vhost"
    return CheckStep(
        "Permissions",
        Verdict.WARNING,
        f"{tagged}, but no permissions in {where}: {names}. Warren can't list their definitions.",
        "Grant empty permissions in each vhost. Warren can then list its queues, but not read or change them.",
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
    plugin = (
        f", management plugin {clipped(management, 40)}" if management and management != capabilities.version else ""
    )
    many = f" on {len(nodes)} nodes" if len(nodes) > 1 else ""
    trouble = list(capabilities.remarks)
    if down:
        trouble.append(f"{_named(down)} {'is' if len(down) == 1 else 'are'} down.")
    if without:
        trouble.append(f"The rabbitmq_prometheus plugin is disabled on {_named(without)}.")
    return CheckStep(
        "Plugins",
        Verdict.WARNING if trouble else Verdict.OK,
        " ".join([f"Management plugin found ({version}{many}{plugin}).", *trouble]),
        "Enable the plugin. No restart is needed." if without else "",
        (_PROMETHEUS_ON,) if without else (),
    )


def no_listener_step(user: Whoami, overview: Overview) -> CheckStep:
    """Say what it means that no Prometheus listener is known."""
    if overview.disable_stats:
        return CheckStep("Prometheus", Verdict.WARNING, *no_listener_reason(overview))
    if not user.tag_set & {"monitoring", "administrator"}:
        sentence = "The broker reports its listeners only to users with the monitoring tag."
        remedy = "Add the tag, or enter the Prometheus URLs."
        return CheckStep("Prometheus", Verdict.IDLE, sentence, remedy)
    return CheckStep(
        "Prometheus",
        Verdict.WARNING,
        "No node has a Prometheus listener. Warren will use the management API, which adds much more load.",
        "Enable the plugin on every node. No restart is needed.",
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
            yield CheckStep(_prometheus_of(node), Verdict.OK, f"Responding at {address}.")
    for node, error in sorted(failed.items()):
        name = _prometheus_of(node) if node else "Prometheus"
        if node in down:
            yield CheckStep(name, Verdict.WARNING, "The node is down.", "Start the node. Warren retries automatically.")
        else:
            follows = (
                " Metrics for this node's queues will be missing."
                if reached
                else " Warren will use the management API instead."
            )
            yield CheckStep(name, Verdict.CRITICAL, f"{error.sentence}{follows}", error.remedy)
    for address in capabilities.addresses.get("", ()):
        answer = answers.get(address)
        if isinstance(answer, BrokerError) and "" not in failed:
            yield CheckStep(f"Prometheus at {address}", Verdict.CRITICAL, answer.sentence, answer.remedy)
    for node in sorted(node.name for node in nodes if node.running and "" in capabilities.addresses and reached):
        if node not in reached:
            sentence = "None of the Prometheus URLs belongs to this node, so metrics for its queues will be missing."
            yield CheckStep(_prometheus_of(node), Verdict.CRITICAL, sentence, "Add the node's Prometheus URL.")


def amqp_step(where: str, addresses: Sequence[str], *, tls: bool, verified: bool) -> CheckStep:
    """Report the listener for messages. `verified`: the management API showed a connection to it."""
    broker = (
        "It is the same broker as the management URL."
        if verified
        else "Warren could not open a vhost to verify that it is the same broker."
    )
    if tls:
        return CheckStep("AMQP", Verdict.OK, f"{where} accepts AMQP with TLS. {broker}")
    if all(is_loopback(address) for address in addresses):
        return CheckStep("AMQP", Verdict.OK, f"{where} accepts AMQP on a local connection. {broker}")
    return CheckStep(
        "AMQP",
        Verdict.WARNING,
        f"{where} accepts AMQP without TLS, so credentials and messages are sent unencrypted. {broker}",
        "Unless you trust the network, use an amqps:// URL (port 5671 by default).",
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
