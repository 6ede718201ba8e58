"""Prepares security findings for display, each with an explanation and a link to its fix."""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence, Sized
from dataclasses import dataclass
from typing import Final
from urllib.parse import urlencode

from django.utils.safestring import SafeString

from brokers.access.analysis.fixes import (
    KEY,
    build_query_string_for_fix,
    build_query_string_for_suggestion,
    get_edit_label,
    get_finding_key,
    get_finding_vhosts,
)
from brokers.access.analysis.index import PermissionIndex
from brokers.access.queue_findings import OVERREACH_CODES
from brokers.core import clock
from brokers.findings.faults import build_problem_code_for_permission_issue
from brokers.findings.silences.models import Origin, Silence
from brokers.findings.silences.periods import get_active_silences
from brokers.rabbitmq.permissions.findings import AccessFinding
from brokers.registry.models import Broker
from dashboard.access.queries.markup import render_quoted_text_as_code

WHY: Final[Mapping[str, str]] = {
    "administrators": "Administrators can read and delete everything. Remove the tag from users who rarely need it.",
    "connections_unknown": "Until Warren can list connections and consumers, it answers from permissions alone.",
    "everything": "A bug or a leaked password can destroy any message. Allow only the names that the user needs.",
    "glob": "Permissions are regular expressions, so “*” repeats the previous character. For any text, use “.*”.",
    "guest": "RabbitMQ lets guest sign in from localhost only, unless loopback_users was changed.",
    "half_anchored": "This expression can match more names than intended. Put parentheses around the alternatives.",
    "invalid": "RabbitMQ denies access without an explanation. The application only gets ACCESS_REFUSED.",
    "matches_nothing": "Check the pattern for a typo, unless its queues and exchanges are declared later.",
    "mistyped": "RabbitMQ accepts any valid expression without a warning. The application only gets ACCESS_REFUSED.",
    "no_access": "Delete the user if it is no longer needed. A leaked password for an unused account is easy to miss.",
    "other_exchanges": (
        "Deleting an exchange also deletes its bindings. Remove these names from configure, unless the application "
        "declares them, for example on an error path."
    ),
    "other_queues": "Configure allows deleting a queue, and read allows purging it. Limit both to the user's queues.",
    "reverted": "Operators, Terraform and definitions files overwrite what they manage. Change the source first.",
    "revoked_access": "RabbitMQ doesn't recheck a running client. Close its connections to end its access.",
    "shared_account": (
        "Give each application its own user, so that you can narrow its permissions and rotate its password separately."
    ),
    "topic_mistyped": "A topic permission is a regular expression, and every character in it counts.",
    "topic_slash": "This expression never matches an MQTT topic.",
    "unanchored": (
        "The permission applies to every queue and exchange whose name matches the expression. Read permission "
        "includes purging."
    ),
    "unseen_user": "The user may be unused. Enable the event listener to confirm before you delete the user.",
    "unused_permission": "Warren can't see purges. Check for purges and rare jobs before you remove the permission.",
    "unused_user": "Delete the user unless a rare job, such as a yearly report, needs the account.",
    "unused_vhost": "Clear the user's permissions in this vhost unless a rare job needs them.",
    "upgrade": "An application may lose or gain access. Use [A-Za-z0-9_] instead of classes such as \\w.",
    "watcher": "RabbitMQ hides a vhost's queues from users without permissions there, so they are not monitored.",
}
TITLES: Final[Mapping[str, str]] = {
    "administrators": "Many administrators",
    "connections_unknown": "Connections not checked",
    "everything": "Full permissions",
    "glob": "Wildcards",
    "guest": "Default user",
    "half_anchored": "Partly anchored",
    "invalid": "Invalid expressions",
    "matches_nothing": "Patterns that match nothing",
    "mistyped": "Mistyped patterns",
    "no_access": "Users without access",
    "other_exchanges": "Access to other exchanges",
    "other_queues": "Access to other queues",
    "reverted": "Reverted changes",
    "revoked_access": "Revoked but connected",
    "shared_account": "Shared users",
    "topic_mistyped": "Mistyped topic patterns",
    "topic_slash": "Slashes in topics",
    "unanchored": "Not anchored",
    "unseen_user": "Users not seen",
    "unused_permission": "Unused permissions",
    "unused_user": "Unused users",
    "unused_vhost": "Unused vhost access",
    "upgrade": "Upgrade risks",
    "watcher": "Monitoring gaps",
}
GROUPS_A_PAGE: Final = 50
ROWS_SHOWN: Final = 20


@dataclass(frozen=True, slots=True)
class FindingRow:
    """`edit` is the query string that prefills the edit form with a fix, or empty if there is no fix."""

    finding: AccessFinding
    says: SafeString
    edit: str

    @property
    def edit_label(self) -> str:
        return get_edit_label(self.finding, self.edit)

    @property
    def suggestion(self) -> str:
        return build_query_string_for_suggestion(self.finding)

    @property
    def key(self) -> str:
        return urlencode(dict(zip(KEY, get_finding_key(self.finding), strict=True)))


@dataclass(frozen=True, slots=True)
class FindingGroup:
    """Findings with the same cause. `more` counts those that don't fit in the displayed list."""

    first: FindingRow
    others: Sequence[FindingRow]
    more: int
    why: str

    @property
    def count(self) -> int:
        return 1 + len(self.others) + self.more


@dataclass(frozen=True, slots=True)
class FindingTypeOption:
    code: str
    title: str
    count: int


@dataclass(frozen=True, slots=True)
class FindingsPage:
    """`total` is the number of open findings across all pages."""

    groups: Sequence[FindingGroup]
    kinds: Sequence[FindingTypeOption]
    total: int
    accepted_count: int
    # The previous and next page numbers, or 0 if there is no such page.
    before: int = 0
    after: int = 0


def get_problem_code(finding: AccessFinding) -> str:
    return build_problem_code_for_permission_issue(get_finding_key(finding))


def split_open_and_accepted_findings(
    broker: Broker, findings: Iterable[AccessFinding]
) -> tuple[list[AccessFinding], list[tuple[AccessFinding, Silence]]]:
    active = get_active_silences(clock.now_ms())
    accepted = {one.fault: one for one in active if one.origin == Origin.RISK and one.broker_id == broker.pk}
    # Building a code is too slow to do for every finding of a large broker.
    places = {(risk.name, risk.vhost) for risk in accepted.values()}
    still, risks = [], []
    for finding in findings:
        if (finding.user, finding.vhost) in places and (risk := accepted.get(get_problem_code(finding))):
            risks.append((finding, risk))
        else:
            still.append(finding)
    return still, risks


def filter_findings_by_vhost(findings: Sequence[AccessFinding], vhost: str) -> Sequence[AccessFinding]:
    """Return the findings that concern a vhost, or all of them if `vhost` is empty."""
    return [finding for finding in findings if vhost in get_finding_vhosts(finding)] if vhost else findings


def find_similar_findings(finding: AccessFinding, findings: Iterable[AccessFinding]) -> list[AccessFinding]:
    """Return the findings that are displayed in one group with `finding`, including `finding` itself."""
    if not finding.expression and finding.code not in OVERREACH_CODES:
        return [finding]
    return [other for other in findings if _get_grouping_key(other) == _get_grouping_key(finding)]


def _get_grouping_key(finding: AccessFinding) -> tuple[str, ...]:
    if finding.expression:
        return finding.code, finding.permission, finding.expression
    return finding.code, finding.user, "" if finding.code in OVERREACH_CODES else finding.vhost


def build_findings_page(
    index: PermissionIndex,
    findings: Sequence[AccessFinding],
    accepted: Sized,
    params: Mapping[str, str],
) -> FindingsPage:
    """Return one page of security findings, filtered by the `kind`, `user` and `vhost` parameters."""
    counts = Counter(finding.code for finding in findings)
    alike: dict[tuple[str, ...], list[AccessFinding]] = {}
    for finding in filter_findings(findings, params):
        alike.setdefault(_get_grouping_key(finding), []).append(finding)
    text = params.get("page", "")
    page = max(1, int(text)) if text.isascii() and text.isdigit() and len(text) < 7 else 1
    part = list(alike.values())[(page - 1) * GROUPS_A_PAGE : page * GROUPS_A_PAGE]
    more = len(alike) > page * GROUPS_A_PAGE
    kinds = [FindingTypeOption(code, TITLES.get(code, code), count) for code, count in counts.items()]
    return FindingsPage(
        [_build_finding_group(index, group) for group in part],
        kinds,
        len(findings),
        len(accepted),
        before=page - 1,
        after=page + 1 if more else 0,
    )


def filter_findings(findings: Iterable[AccessFinding], params: Mapping[str, str]) -> list[AccessFinding]:
    kind = params.get("kind", "")
    user = params.get("user", "")
    matching = [finding for finding in findings if kind in {"", finding.code} and user in {"", finding.user}]
    return list(filter_findings_by_vhost(matching, params.get("vhost", "")))


def _build_finding_group(index: PermissionIndex, alike: Sequence[AccessFinding]) -> FindingGroup:
    first, *others = (
        FindingRow(finding, render_quoted_text_as_code(finding.says), build_query_string_for_fix(index, finding))
        for finding in alike[:ROWS_SHOWN]
    )
    return FindingGroup(first, others, max(0, len(alike) - ROWS_SHOWN), WHY.get(alike[0].code, ""))
