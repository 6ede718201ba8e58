"""The Prometheus checks of the connection test.

A failed check is critical if the user entered the Prometheus URL. If Warren discovered the URL itself, the failure is
only a warning, because Warren can poll the management API instead.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Final

from brokers.rabbitmq.capabilities import (
    ENTER_NODE_URLS,
    Capabilities,
    choose_prometheus_urls,
    explain_missing_prometheus_listener,
)
from brokers.rabbitmq.connect.verdicts import ENABLE_PROMETHEUS, CheckStatus, ConnectionCheck, format_node_names
from brokers.rabbitmq.errors import BrokerError, ErrorKind, truncate_as_single_line
from brokers.rabbitmq.identity import Identity
from brokers.rabbitmq.management.structs import Node, Overview, Whoami
from brokers.rabbitmq.prometheus.verification import VerifiedEndpoints

_NO_CONNECTION: Final = frozenset({ErrorKind.DNS, ErrorKind.REFUSED, ErrorKind.NO_ROUTE, ErrorKind.CONNECT_TIMEOUT})
_FALLBACK: Final = "Warren will use the management API instead."


def report_missing_prometheus_listener(user: Whoami, overview: Overview, *, is_tenant: bool) -> ConnectionCheck:
    if overview.disable_stats:
        return ConnectionCheck("Prometheus", CheckStatus.WARNING, *explain_missing_prometheus_listener(overview))
    if is_tenant:
        return ConnectionCheck("Prometheus", CheckStatus.IDLE, f"Not available to this user. {_FALLBACK}")
    if not user.tag_set & {"monitoring", "administrator"}:
        detail = f"The broker reports its listeners only to users with the monitoring tag. {_FALLBACK}"
        return ConnectionCheck("Prometheus", CheckStatus.IDLE, detail, "Add the tag, or enter the Prometheus URLs.")
    return ConnectionCheck(
        "Prometheus",
        CheckStatus.WARNING,
        "No node has a Prometheus listener. Warren will use the management API, which adds much more load.",
        "Enable the plugin on every node. No restart is needed.",
        (ENABLE_PROMETHEUS,),
    )


def check_prometheus_endpoints(
    capabilities: Capabilities, nodes: Sequence[Node], verified: VerifiedEndpoints
) -> Iterator[ConnectionCheck]:
    answers = verified.answers
    reached, failed = choose_prometheus_urls(capabilities.addresses, answers)
    verdict = CheckStatus.CRITICAL if capabilities.has_entered_urls else CheckStatus.WARNING
    down = {node.name for node in nodes if node.running is False}
    for node, address in sorted(reached.items()):
        if node not in failed:
            yield ConnectionCheck(_format_check_title(node), CheckStatus.OK, f"Responding at {address}.")
    if reached and verified.cluster_id and not verified.proven:
        yield ConnectionCheck(
            "Prometheus",
            CheckStatus.WARNING,
            "The names match, but Warren can't verify that these endpoints belong to this broker.",
            "Give the user the monitoring tag. If a proxy filters the management API, allow /api/auth/attempts.",
        )
    hidden = sorted(
        node for node, error in failed.items() if node and node not in down and error.kind in _NO_CONNECTION
    )
    for node, error in sorted(failed.items()):
        if node in down:
            remedy = "Start the node. Warren retries automatically."
            yield ConnectionCheck(_format_check_title(node), CheckStatus.WARNING, "The node is down.", remedy)
        elif node not in hidden:
            yield ConnectionCheck(_format_check_title(node), verdict, f"{error.detail} {_FALLBACK}", error.remedy)
    if hidden:
        yield ConnectionCheck(
            "Prometheus",
            CheckStatus.WARNING,
            f"Warren can't connect to {format_node_names(hidden)} directly, which is common behind a load balancer. "
            f"{failed[hidden[0]].detail} {_FALLBACK} All queues are monitored, but polling adds more load.",
            ENTER_NODE_URLS,
        )
    if "" in capabilities.addresses and reached:
        yield from _check_unassigned_urls(capabilities.addresses[""], nodes, answers, reached, verdict)


def _check_unassigned_urls(
    urls: Sequence[str],
    nodes: Sequence[Node],
    answers: Mapping[str, Identity | BrokerError],
    reached: Collection[str],
    verdict: CheckStatus,
) -> Iterator[ConnectionCheck]:
    for address in urls:
        answer = answers.get(address)
        if isinstance(answer, BrokerError):
            yield ConnectionCheck(f"Prometheus at {address}", verdict, answer.detail, answer.remedy)
    for name in sorted(node.name for node in nodes if node.running and node.name not in reached):
        detail = f"None of the Prometheus URLs belongs to this node. {_FALLBACK}"
        yield ConnectionCheck(_format_check_title(name), CheckStatus.WARNING, detail, "Add the node's Prometheus URL.")


def _format_check_title(node: str) -> str:
    return f"Prometheus of {truncate_as_single_line(node, 80)}" if node else "Prometheus"
