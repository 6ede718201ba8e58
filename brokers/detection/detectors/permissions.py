"""The periodic check that reports security findings about a broker's users and permissions."""

from urllib.parse import urlencode

from django.urls import reverse
from msgspec.structs import replace

from brokers.access import definitions
from brokers.access.analysis.all_findings import compute_all_security_findings, merge_usage_findings
from brokers.access.analysis.fixes import (
    KEY,
    build_query_string_for_fix,
    build_query_string_for_suggestion,
    get_edit_label,
    get_finding_key,
)
from brokers.access.analysis.index import PermissionIndex
from brokers.access.analysis.unmatched_patterns import MATCHES_NOTHING
from brokers.access.live import REVOKED_ACCESS
from brokers.access.live_reading import fetch_live_access
from brokers.access.queue_findings import OVERREACH_CODES
from brokers.core.nul_characters import replace_nul_characters
from brokers.core.severity import Severity
from brokers.detection.detector import Context, Detector, Result, Schedule
from brokers.findings.faults import build_problem_code_for_permission_issue
from brokers.findings.finding import Finding
from brokers.findings.models import Source
from brokers.rabbitmq.permissions.findings import AccessFinding

_RECHECK_MS = 30_000
_REVOKED_ADVICE = "Close the user’s connections, or restore its permissions."
_TITLES = {
    "administrators": "Many administrators",
    "connections_unknown": "Connections were not checked",
    "everything": "User has full permissions",
    "glob": "Wildcard in a permission",
    "guest": "Default user exists",
    "half_anchored": "Permission is only partly anchored",
    "invalid": "Invalid permission expression",
    "matches_nothing": "Permission matches nothing",
    "mistyped": "Mistyped permission",
    "no_access": "User has no access",
    "other_exchanges": "User can delete other applications’ exchanges",
    "other_queues": "User has access to other queues",
    "reverted": "Access change was reverted",
    "revoked_access": "Revoked user is still connected",
    "shared_account": "User is shared by several applications",
    "topic_mistyped": "Mistyped topic permission",
    "topic_slash": "Slash in a topic permission",
    "unanchored": "Permission is not anchored",
    "unseen_user": "User was not seen",
    "unused_permission": "Unused permission",
    "unused_user": "Unused user",
    "unused_vhost": "Unused vhost access",
    "upgrade": "Permission changes meaning after an upgrade",
    "watcher": "User can’t monitor every vhost",
}


def find_permission_problems(context: Context) -> Result:
    """Accepted risks are included and only hidden from display, so they reappear as soon as the acceptance expires."""
    broker = context.broker
    index = PermissionIndex(definitions.fetch_users_and_permissions(broker), broker=broker)
    findings = merge_usage_findings(index, compute_all_security_findings(index))
    findings = fetch_live_access(broker, index.access).add_findings(findings)
    # Only so many problems are stored, and one per user and vhost must not crowd out the others.
    findings.sort(key=lambda finding: (finding.code == MATCHES_NOTHING, finding.code in OVERREACH_CODES))
    urls = {
        name: reverse(f"pages:access_{name}", args=[broker.pk]) for name in ("edit", "suggestion", "close", "accept")
    }
    result = Result()
    previous = {finding.code for finding in context.previous}
    for finding in findings:
        problem = _build_finding(index, finding, urls)
        if finding.code == REVOKED_ACCESS and finding.severity is Severity.CRITICAL:
            # RabbitMQ lists a closed consumer for a few more seconds, so only a second check proves that it is reading.
            if problem.code in previous:
                problem = replace(problem, needs_action=True, advice=_REVOKED_ADVICE)
            else:
                result.every_ms = _RECHECK_MS
        result.findings.append(problem)
    return result


def _build_finding(index: PermissionIndex, finding: AccessFinding, urls: dict[str, str]) -> Finding:
    vhost, user, detail = (replace_nul_characters(text) for text in (finding.vhost, finding.user, finding.says))
    identity, edit = get_finding_key(finding), build_query_string_for_fix(index, finding)
    links = [(get_edit_label(finding, edit), f"{urls['edit']}?{edit}")] if edit else []
    if suggestion := build_query_string_for_suggestion(finding):
        links.append(("Suggest permissions…", f"{urls['suggestion']}?{suggestion}"))
    if finding.code == REVOKED_ACCESS:
        links.append(("Close connections…", f"{urls['close']}?{urlencode({'user': user, 'vhost': vhost})}"))
    links.append(("Silence…", f"{urls['accept']}?{urlencode(dict(zip(KEY, identity, strict=True)))}"))
    return Finding(
        code=build_problem_code_for_permission_issue(identity),
        kind="user" if user else "broker",
        vhost=vhost,
        name=user,
        severity=finding.severity,
        title=_TITLES.get(finding.code, "Permission risk"),
        detail=detail,
        links=tuple(links),
    )


DETECTOR = Detector(
    name="permissions",
    label="Permission check",
    detect=find_permission_problems,
    schedule=Schedule.ROUTINE,
    source=Source.PERMISSIONS,
)
