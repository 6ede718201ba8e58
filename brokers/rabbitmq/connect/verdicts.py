"""Builds the results of the connection test, each with a status, a message and a suggested fix."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from enum import StrEnum

from brokers.rabbitmq.capabilities import Capabilities
from brokers.rabbitmq.connect.handshake import Handshake
from brokers.rabbitmq.errors import BrokerError, ErrorKind, quote_name, truncate_as_single_line
from brokers.rabbitmq.hosting import Grant
from brokers.rabbitmq.management.structs import Node, Whoami
from brokers.rabbitmq.node_addresses import is_loopback

_SOON_DAYS = 21
ENABLE_PROMETHEUS = "rabbitmq-plugins enable rabbitmq_prometheus"


class CheckStatus(StrEnum):
    """The status of one check in the connection test. `IDLE` means that the check was skipped or is optional."""

    OK = "ok"
    WARNING = "warning"
    CRITICAL = "critical"
    IDLE = "idle"


@dataclass(frozen=True, slots=True)
class FeatureCheck:
    """Whether the broker credentials allow one of Warren's features.

    The status is OK if the feature works in every tested vhost, WARNING if it works in only some, and IDLE if it works
    in none. `missing` describes any missing permissions.
    """

    name: str
    verdict: CheckStatus
    missing: str = ""


@dataclass(frozen=True, slots=True)
class ConnectionCheck:
    """The result of one check in the connection test.

    - `detail`: the message for the user.
    - `remedy`: the suggested fix.
    - `commands`: shell commands that apply the fix.
    - `seconds`: how long the check took.
    """

    name: str
    verdict: CheckStatus
    detail: str
    remedy: str = ""
    commands: tuple[str, ...] = ()
    seconds: float = 0.0
    # The kind of error, if this step ended the test.
    kind: ErrorKind | None = None
    features: tuple[FeatureCheck, ...] = ()
    # The permissions that would fix this step. `connect_advice` turns them into commands or instructions.
    grant: Grant | None = None


def report_dns_lookup(host: str, addresses: Sequence[str]) -> ConnectionCheck:
    distinct = list(dict.fromkeys(addresses))
    if distinct == [host]:
        return ConnectionCheck("DNS", CheckStatus.OK, f"{host} is an IP address, so no lookup is needed.")
    more = f" and {len(distinct) - 4} more" if len(distinct) > 4 else ""
    return ConnectionCheck("DNS", CheckStatus.OK, f"{host} resolves to {', '.join(distinct[:4])}{more}.")


def report_unencrypted_connection(addresses: Sequence[str]) -> ConnectionCheck:
    """Return the test result for a connection without TLS. It is a warning unless the connection is local."""
    if all(is_loopback(address) for address in addresses):
        return ConnectionCheck("TLS", CheckStatus.OK, "Not used. The connection is local.")
    return ConnectionCheck(
        "TLS",
        CheckStatus.WARNING,
        "Not used. Credentials are sent unencrypted.",
        "Unless you trust the network, use an https:// URL (port 15671 by default).",
    )


def report_valid_certificate(handshake: Handshake, now: datetime) -> ConnectionCheck:
    """Return the test result for a valid TLS certificate. It is a warning if the certificate expires soon."""
    certificate = handshake.certificate
    if certificate is None:
        return ConnectionCheck("TLS", CheckStatus.OK, f"{handshake.protocol}. The certificate is valid.")
    days = (certificate.ends - now).days
    signer = "itself" if certificate.self_signed else quote_name(certificate.issuer, 80)
    until = f"valid until {certificate.ends:%Y-%m-%d}"
    detail = (
        f"{handshake.protocol}. The certificate is for {certificate.format_host_names()}, signed by {signer}, {until}."
    )
    if days < _SOON_DAYS:
        left = f"It expires in {days} days." if days > 1 else "It expires within two days."
        return ConnectionCheck(
            "TLS",
            CheckStatus.WARNING,
            f"{detail} {left}",
            "Renew the certificate before it expires, or requests will fail.",
        )
    return ConnectionCheck("TLS", CheckStatus.OK, detail)


def report_tls_verification_disabled(handshake: Handshake, refusal: BrokerError | None) -> ConnectionCheck:
    """`refusal` says why verification would fail if it were enabled. It is None if the certificate is valid."""
    if refusal is None:
        return ConnectionCheck(
            "TLS",
            CheckStatus.WARNING,
            f"{handshake.protocol}. Certificate verification is disabled, but the certificate is valid.",
            "Enable “Verify the server's certificate”.",
        )
    return ConnectionCheck(
        "TLS",
        CheckStatus.WARNING,
        f"{handshake.protocol}. Certificate verification is disabled, so an attacker could intercept the password. "
        f"Verification would fail: {refusal.detail}",
        refusal.remedy,
    )


def report_missing_monitoring_tag(user: Whoami, vhosts: Sequence[str], *, is_tenant: bool) -> ConnectionCheck:
    if is_tenant:
        return ConnectionCheck(
            "Permissions",
            CheckStatus.OK,
            f"{format_user_name(user)} is limited to vhost {quote_name(vhosts[0], 60)}, which is normal on a "
            "shared plan. Warren "
            "monitors this vhost, but can't see nodes or other users' connections.",
        )
    sees = "can't see nodes, other users' connections or other vhosts" if vhosts else "can't see any vhost"
    return ConnectionCheck(
        "Permissions",
        CheckStatus.WARNING if vhosts else CheckStatus.CRITICAL,
        f"{format_user_name(user)} lacks the monitoring tag, so Warren {sees}.",
        "Add the tag. It grants access to statistics, but not to messages.",
        grant=Grant(user.name, ("monitoring",), user.tag_set),
    )


def report_vhost_access(user: Whoami, vhosts: int, readable: Mapping[str, bool]) -> ConnectionCheck:
    """`vhosts` is the total number of vhosts. `readable` maps each tested vhost to whether the user has access."""
    tagged = f"{format_user_name(user)} has the monitoring tag"
    closed = [vhost for vhost, is_open in readable.items() if not is_open]
    if not vhosts:
        return ConnectionCheck("Permissions", CheckStatus.OK, f"{tagged}. The broker has no vhosts.")
    if not closed:
        count = len(readable)
        many = f"all {vhosts} vhosts" if count == vhosts else f"every tested vhost ({count} of {vhosts})"
        return ConnectionCheck(
            "Permissions", CheckStatus.OK, f"{tagged} and can access {'the only vhost' if vhosts == 1 else many}."
        )
    names = ", ".join(quote_name(vhost, 60) for vhost in closed[:5]) + (" and more" if len(closed) > 5 else "")
    where = f"{len(closed)} of {len(readable)} vhosts" if len(readable) > 1 else "the only vhost"
    return ConnectionCheck(
        "Permissions",
        CheckStatus.WARNING,
        f"{tagged}, but no permissions in {where}: {names}. Warren can't list their definitions.",
        "Grant empty permissions in each vhost. Warren can then list its queues, but not read or change them.",
        grant=Grant(user.name, vhosts=tuple(closed)),
    )


def report_version_and_plugins(capabilities: Capabilities, management: str, nodes: Sequence[Node]) -> ConnectionCheck:
    """`management` is the management plugin's version."""
    down = [node.name for node in nodes if node.running is False]
    without = [
        node.name
        for node in nodes
        if node.enabled_plugins is not None and node.running and "rabbitmq_prometheus" not in node.enabled_plugins
    ]
    version = f"{capabilities.product} {truncate_as_single_line(capabilities.version, 40)}".strip()
    plugin = ""
    if management and management != capabilities.version:
        plugin = f", management plugin {truncate_as_single_line(management, 40)}"
    many = f" on {len(nodes)} nodes" if len(nodes) > 1 else ""
    trouble = list(capabilities.remarks)
    if down:
        trouble.append(f"{format_node_names(down)} {'is' if len(down) == 1 else 'are'} down.")
    if without:
        trouble.append(f"The rabbitmq_prometheus plugin is disabled on {format_node_names(without)}.")
    return ConnectionCheck(
        "Plugins",
        CheckStatus.WARNING if trouble else CheckStatus.OK,
        " ".join([f"Management plugin found ({version}{many}{plugin}).", *trouble]),
        "Enable the plugin. No restart is needed." if without else "",
        (ENABLE_PROMETHEUS,) if without else (),
    )


def report_amqp_listener(where: str, addresses: Sequence[str], *, tls: bool, verified: bool) -> ConnectionCheck:
    """`verified` is true if the listener is known to belong to the same broker as the management API."""
    if verified:
        broker = "It is the same broker as the management URL."
    else:
        broker = "Warren could not open a vhost to verify that it is the same broker."
    if tls:
        return ConnectionCheck("AMQP", CheckStatus.OK, f"{where} accepts AMQP with TLS. {broker}")
    if all(is_loopback(address) for address in addresses):
        return ConnectionCheck("AMQP", CheckStatus.OK, f"{where} accepts AMQP on a local connection. {broker}")
    return ConnectionCheck(
        "AMQP",
        CheckStatus.WARNING,
        f"{where} accepts AMQP without TLS, so credentials and messages are sent unencrypted. {broker}",
        "Unless you trust the network, use an amqps:// URL (port 5671 by default).",
    )


def mark_amqp_check_optional(step: ConnectionCheck) -> ConnectionCheck:
    """Mark a failed AMQP check as optional, because monitoring works without AMQP."""
    if step.verdict in {CheckStatus.OK, CheckStatus.IDLE}:
        return step
    return replace(step, verdict=CheckStatus.IDLE, detail=f"{step.detail} Monitoring works without AMQP.")


def format_user_name(user: Whoami) -> str:
    return truncate_as_single_line(user.name, 80) or "The user"


def format_node_names(nodes: Sequence[str]) -> str:
    more = f" and {len(nodes) - 3} more" if len(nodes) > 3 else ""
    return ", ".join(truncate_as_single_line(node, 80) for node in nodes[:3]) + more
