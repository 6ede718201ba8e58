"""Joins a client's leaks and the limits that they fill into one finding, which keeps the identity it began with."""

from collections import defaultdict
from collections.abc import Callable, Hashable, Sequence
from typing import NamedTuple

import msgspec

from brokers.core.severity import Severity
from brokers.detection.detectors.limits.state import Holder, Leak, LimitKey, Owner, Pressure, Scope, State
from brokers.detection.detectors.limits.wording import describe_joined_usage, describe_leak, describe_pressure
from brokers.findings.faults import ProblemIdentity
from brokers.findings.finding import Finding
from brokers.rabbitmq.libraries.client_names import normalize_client_name


class _Part(NamedTuple):
    finding: Finding
    # What the part adds to another part's finding.
    sentence: str
    is_limit: bool = False


def build_findings(
    broker_id: int, state: State, previous: Sequence[Finding], is_expected: Callable[[Finding], bool]
) -> tuple[list[Finding], dict[ProblemIdentity, str]]:
    """Return the findings, and an ending for each previous one that is now part of another or is unreadable."""
    groups = defaultdict[Hashable, list[_Part]](list)
    leaks = {}
    for holder, leak in sorted(state.leaks.items(), key=lambda item: -item[1].value):
        finding = describe_leak(broker_id, holder, leak)
        # An expected finding stays apart, because it would hide whatever joined it.
        if is_expected(finding):
            groups[finding.get_identity(broker_id)].append(_Part(finding, finding.detail))
        else:
            leaks[holder] = leak
            groups[_get_client_key(leak.owner)].append(_Part(finding, finding.detail))
    for key, pressure in state.pressures.items():
        if not pressure.is_reported:
            continue
        finding = describe_pressure(broker_id, key, pressure)
        owner = next((leak.owner for holder, leak in leaks.items() if _fills(holder, leak, key, pressure)), None)
        if key.scope is Scope.CONNECTION:
            owner = pressure.owner
        group = _get_client_key(owner) if owner and not is_expected(finding) else finding.get_identity(broker_id)
        groups[group].append(_Part(finding, describe_joined_usage(key, pressure), is_limit=True))

    known = {one.get_identity(broker_id) for one in previous}
    found: dict[ProblemIdentity, Finding] = {}
    endings = {
        one.get_identity(broker_id): "The limit can no longer be checked, because RabbitMQ refuses to list it."
        for one in previous
        if one.kind in state.refused_ms and one.code.endswith("_limit")
    }
    for parts in groups.values():
        parts.sort(key=lambda part: part.finding.get_identity(broker_id) not in known)
        joined = _join_parts(parts)
        identity = joined.get_identity(broker_id)
        # The clients of two users can have the same name.
        if identity not in found or joined.severity is Severity.CRITICAL:
            found[identity] = joined
        for part in parts[1:]:
            endings[part.finding.get_identity(broker_id)] = f"Now part of the problem “{joined.title}”."
    return list(found.values()), {one: text for one, text in endings.items() if one in known and one not in found}


def _get_client_key(owner: Owner) -> Hashable:
    return owner.vhost, owner.user, normalize_client_name(owner.client)


def _fills(holder: Holder, leak: Leak, key: LimitKey, pressure: Pressure) -> bool:
    """Return whether a leak accounts for a noticeable part of a limit."""
    names = {
        Scope.BROKER: "",
        Scope.NODE: leak.owner.node,
        Scope.VHOST: holder.vhost,
        Scope.USER: holder.user,
        Scope.CONNECTION: holder.name,
    }
    return holder.resource is key.resource and names[key.scope] == key.name and leak.value >= pressure.usage.limit / 10


def _join_parts(parts: Sequence[_Part]) -> Finding:
    lead = parts[0].finding
    # Of a client's instances, only one is described.
    sentences = {(lead.code, parts[0].is_limit): lead.detail}
    for part in parts:
        sentences.setdefault((part.finding.code, part.is_limit), part.sentence)
    leak = next((part.finding for part in parts if not part.is_limit), None)
    critical = next((part.finding for part in parts if part.finding.severity is Severity.CRITICAL), None)
    return msgspec.structs.replace(
        lead,
        severity=(critical or lead).severity,
        title=f"{leak.title} at the limit" if leak and critical else lead.title,
        detail=" ".join(sentences.values()),
        advice=(leak or lead).advice,
        may_be_intended=all(part.finding.may_be_intended for part in parts),
        queues=tuple(sorted({queue for part in parts for queue in part.finding.queues})),
    )
