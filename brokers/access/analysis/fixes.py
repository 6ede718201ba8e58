"""Identifies a security finding, and prefills the forms that fix it."""

from collections.abc import Sequence
from typing import Final
from urllib.parse import urlencode

from brokers.access.analysis.index import PermissionIndex
from brokers.access.analysis.levels import PERMISSIONS
from brokers.access.exchange_findings import OTHER_EXCHANGES
from brokers.access.queue_findings import OTHER_QUEUES
from brokers.rabbitmq.permissions.findings import TOPIC_CODES, AccessFinding

# The fields that identify a finding. Its text is excluded because it changes as queues come and go.
KEY: Final = ("code", "user", "vhost", "permission", "expression", "names_digest")


def get_finding_key(finding: AccessFinding) -> tuple[str, ...]:
    return tuple(getattr(finding, name) for name in KEY)


def get_finding_vhosts(finding: AccessFinding) -> Sequence[str]:
    """Return the vhosts that a finding applies to. The result is empty for a finding about a user account itself."""
    if finding.code in {"everything", "watcher"}:
        return finding.names
    return (finding.vhost,) if finding.vhost else ()


def get_edit_label(finding: AccessFinding, edit: str) -> str:
    """Return the label of the link to the edit form. A form that is prefilled with the current regex is no fix."""
    if edit.startswith("operation=delete_user"):
        return "Delete…"
    return "Edit…" if (finding.expression or finding.patterns) and not finding.fix else "Fix…"


def build_query_string_for_suggestion(finding: AccessFinding) -> str:
    """Return the query string of the suggestion dialog, if the remedy is to narrow a user in one vhost."""
    vhosts = get_finding_vhosts(finding)
    if finding.code not in {"everything", OTHER_QUEUES} or len(vhosts) != 1:
        return ""
    return urlencode({"user": finding.user, "vhost": vhosts[0]})


def build_query_string_for_fix(index: PermissionIndex, finding: AccessFinding) -> str:
    access, row = index.access, index.access.rows.get((finding.user, finding.vhost))
    place = {"user": finding.user, "vhost": finding.vhost}
    if finding.code == OTHER_EXCHANGES and row is not None:
        return urlencode(
            {"operation": "set_permissions", **place, **{name: getattr(row, name) for name in PERMISSIONS}}
        )
    if finding.code == "unused_permission" and not finding.fix:
        return ""
    if finding.code not in TOPIC_CODES and finding.permission in PERMISSIONS and row is not None:
        now = {name: getattr(row, name) for name in PERMISSIONS}
        now |= {finding.permission: finding.fix} if finding.fix else {}
        return urlencode({"operation": "set_permissions", **place, **now})
    match finding.code:
        case code if code in TOPIC_CODES:
            rows = access.topics.get((finding.user, finding.vhost), ())
            topic = next((row for row in rows if getattr(row, finding.permission) == finding.expression), None)
            if topic is None:
                return ""
            now = {"exchange": topic.exchange, "write": topic.write, "read": topic.read}
            return urlencode({"operation": "set_topic_permissions", **place, **now, finding.permission: finding.fix})
        case "watcher":
            missing = "\n".join(sorted(access.vhosts - set(index.permissions_by_user.get(finding.user, ()))))
            empty = dict.fromkeys(PERMISSIONS, "")
            return urlencode({"operation": "set_permissions", "user": finding.user, "vhosts": missing, **empty})
        case "unused_vhost":
            return urlencode({"operation": "clear_permissions", **place})
        case "no_access" | "guest" | "unused_user":
            return urlencode({"operation": "delete_user", "user": finding.user})
    return ""
