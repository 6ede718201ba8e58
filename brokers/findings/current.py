"""Reads what the detectors last found on a broker. Badges, problems and notifications all start here."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property

from brokers.core.severity import Severity
from brokers.core.versions import Version, cache_until_changed
from brokers.findings.events import drop_closed_events
from brokers.findings.finding import Finding
from brokers.findings.models import POLL_RECORD, DetectorRecord
from brokers.findings.silences.cache import load_expectations
from brokers.findings.silences.matching import apply_expectations
from brokers.findings.silences.models import Target
from brokers.findings.storage import create_revision, load_findings


@dataclass(frozen=True)
class CurrentFindings:
    """A broker's findings, not filtered by any user's grants."""

    findings: Sequence[Finding] = ()
    # The names of the detectors that raised or hung. Their findings are from their last successful run.
    failed: frozenset[str] = frozenset()
    # The findings as their detectors reported them. In `findings`, the expected ones are notices.
    reported: Sequence[Finding] = ()

    @cached_property
    def unroutable_exchanges(self) -> Mapping[str, set[str]]:
        """The names of the exchanges whose unroutable messages are a problem, by vhost."""
        found: dict[str, set[str]] = {}
        for finding in self.findings:
            if finding.code == "unroutable" and finding.severity is not Severity.NOTICE:
                found.setdefault(finding.vhost, set()).add(finding.name)
        return found

    @cached_property
    def reported_by_target(self) -> Mapping[Target, Finding]:
        return {finding.target: finding for finding in self.reported}

    @cached_property
    def by_queue(self) -> Mapping[tuple[str, str], Sequence[Finding]]:
        """The findings that are on a queue or that report its loss, by vhost and name."""
        found: dict[tuple[str, str], list[Finding]] = {}
        for finding in self.findings:
            queues = set(finding.queues if finding.is_loss and not finding.spares_queues else ())
            if finding.kind == "queue":
                queues.add((finding.vhost, finding.name))
            for queue in queues:
                found.setdefault(queue, []).append(finding)
        return found


# Revisions are random, and a sum of all their bits would overflow.
_REVISIONS = Version(
    DetectorRecord,
    "SUM(revision & 281474976710655)",
    "SUM(CASE WHEN failed THEN id * id ELSE 0 END)",
    where="broker_id = %s",
)


@cache_until_changed(_REVISIONS)
def get_current_findings(broker_id: int) -> CurrentFindings:
    """Return a broker's findings. While they are unchanged, this returns the same object."""
    records = DetectorRecord.objects.filter(broker_id=broker_id).order_by("detector")
    rows = tuple(records.values_list("detector", "revision", "failed"))
    findings: list[Finding] = []
    for detector, revision, _ in rows:
        findings += load_findings(broker_id, detector, revision)
    findings = drop_closed_events(broker_id, findings)
    judged = apply_expectations(load_expectations(broker_id), findings) if findings else []
    return CurrentFindings(judged, frozenset(detector for detector, _, failed in rows if failed), reported=findings)


def invalidate_current_findings(broker_id: int) -> None:
    """Make every process rebuild a broker's `CurrentFindings`."""
    values = {"revision": create_revision()}
    DetectorRecord.objects.update_or_create(broker_id=broker_id, detector=POLL_RECORD, defaults=values)
