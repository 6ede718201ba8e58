"""Builds the findings that a reader gets instead of others, depending on the brokers and vhosts that they can see."""

from collections.abc import Iterable, Iterator, Sequence

import msgspec

from brokers.core.severity import Severity
from brokers.core.text.wording import format_truncated_list
from brokers.findings.codes import Code
from brokers.findings.finding import Finding
from brokers.status.broker_facts import BrokerFacts
from brokers.status.duplicate_clusters import find_duplicate_brokers

ALARMS = frozenset({Code.MEMORY_ALARM, Code.DISK_ALARM})
PUBLISHERS_BLOCKED = Finding(
    code=Code.PUBLISHERS_BLOCKED,
    kind="broker",
    severity=Severity.CRITICAL,
    title="Publishers blocked",
    detail="A memory or disk alarm is blocking publishers on the whole cluster.",
    weight=95,
)


def redact_broker_findings(facts: BrokerFacts, findings: Iterable[Finding]) -> Iterator[Finding]:
    """Yield what a user who sees only the vhosts in `facts` may know about the nodes and the broker."""
    closed = [vhost.name for vhost in facts.vhosts if vhost.readable is False]
    for finding in findings:
        if finding.code in ALARMS:
            yield msgspec.structs.replace(PUBLISHERS_BLOCKED, detector=finding.detector)
        elif finding.code == Code.VHOST_CLOSED and closed:
            names = format_truncated_list(closed[:3], len(closed))
            detail = f"Warren can’t read {names}. Ask an administrator of the broker to grant access."
            yield msgspec.structs.replace(finding, detail=detail, command="", verdict=None)


def find_duplicates(all_facts: Sequence[BrokerFacts]) -> dict[int, Finding]:
    """Return a warning, by ID, for each broker that shows the same cluster as another one, and no other vhosts."""
    names = {facts.id: facts.name for facts in all_facts}
    vhosts = {facts.id: {vhost.name for vhost in facts.vhosts} for facts in all_facts}
    ordered = sorted(all_facts, key=lambda facts: (not facts.has_fresh_data, facts.id))
    duplicates = find_duplicate_brokers([(facts.id, facts.cluster) for facts in ordered if facts.cluster is not None])
    return {
        second: Finding(
            code=Code.ADDED_TWICE,
            kind="broker",
            severity=Severity.WARNING,
            title="Duplicate broker",
            detail=f"This is the same cluster as {names[first]}, so totals count it once. "
            "Remove the duplicate broker in Settings › Brokers.",
            weight=30,
        )
        for second, first in duplicates.items()
        if vhosts[second] <= vhosts[first]
    }
