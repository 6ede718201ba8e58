"""The cards and rows of the upgrade readiness page."""

from collections import Counter
from dataclasses import dataclass
from typing import Final
from urllib.parse import urlencode

from django.core.paginator import Page, Paginator
from django.urls import reverse

from brokers.cluster.readiness.changes import Change, UpgradeEffect
from brokers.cluster.readiness.checks import AffectedKind, AffectedObject
from brokers.cluster.readiness.releases import format_release
from brokers.core.text.queue_links import build_exchange_url, build_queue_url
from dashboard.cluster.queries.readiness.report import ReadinessStatus, Report
from dashboard.common.links.connections import build_client_url

_PREVIEW_ROWS: Final = 5
_PAGE_ROWS: Final = 100
# The label and the tone of each effect.
_EFFECTS: Final = {
    UpgradeEffect.BLOCKS: ("Blocks the upgrade", "critical"),
    UpgradeEffect.REJECTED: ("Rejected", "critical"),
    UpgradeEffect.CHANGES: ("Behavior changes", "warning"),
    UpgradeEffect.VERIFY: ("Needs verification", "warning"),
    UpgradeEffect.IGNORED: ("Ignored", "notice"),
}
STATUS_TONES: Final = {
    ReadinessStatus.NOT_READY: "critical",
    ReadinessStatus.INCOMPLETE: "warning",
    ReadinessStatus.REVIEW: "warning",
    # The report isn't live, so it is never green.
    ReadinessStatus.READY: "notice",
    ReadinessStatus.UP_TO_DATE: "notice",
}


@dataclass(frozen=True, slots=True)
class AffectedObjectRow:
    """An object that the upgrade would affect. `url` is empty if Warren has no page for the object."""

    affected: AffectedObject
    kind: str
    url: str
    team: str


@dataclass(frozen=True, slots=True)
class FindingCard:
    """A card that describes one change in a newer RabbitMQ version, with a paginated list of affected objects."""

    change: Change
    effect: str
    tone: str
    since: str
    page: Page[AffectedObject]
    rows: list[AffectedObjectRow]


def build_finding_cards(report: Report, only: str = "", page_number: str = "") -> list[FindingCard]:
    """Return a card for each finding in an upgrade report, showing the first few affected objects.

    If `only` is the key of a finding, return just that finding's card, with a longer, paginated list of objects.
    """
    cards = []
    for finding in report.findings:
        change = finding.change
        if only in {"", change.key}:
            page = Paginator(finding.objects, _PAGE_ROWS if only else _PREVIEW_ROWS).get_page(only and page_number)
            rows = []
            for one in page:
                kind = one.kind.replace("_", " ").capitalize()
                url = _get_object_url(report.broker.pk, one)
                rows.append(AffectedObjectRow(one, kind, url, report.get_owner_name(one)))
            cards.append(FindingCard(change, *_EFFECTS[change.effect], format_release(change.since), page, rows))
    return cards


def count_objects_by_upgrade_effect(report: Report) -> list[tuple[str, str, int]]:
    """Return a (label, color, object count) tuple for each kind of effect that the upgrade would have."""
    counts: Counter[UpgradeEffect] = Counter()
    for finding in report.findings:
        counts[finding.change.effect] += len(finding.objects)
    return [(*_EFFECTS[effect], count) for effect, count in counts.items()]


def _get_object_url(broker_id: int, affected: AffectedObject) -> str:
    def build_page_url(name: str, **query: str) -> str:
        return f"{reverse(f'pages:{name}', args=[broker_id])}?{urlencode({**query, 'name': affected.name})}"

    match affected.kind:
        case AffectedKind.QUEUE:
            return build_queue_url(broker_id, affected.vhost, affected.name)
        case AffectedKind.EXCHANGE | AffectedKind.BINDING:
            return build_exchange_url(broker_id, affected.vhost, affected.name)
        case AffectedKind.POLICY:
            return build_page_url("policy", vhost=affected.vhost)
        case AffectedKind.OPERATOR_POLICY:
            return build_page_url("policy", vhost=affected.vhost, kind="operator")
        case AffectedKind.CLIENT:
            return build_client_url(broker_id, affected.name)
        case AffectedKind.NODE:
            return build_page_url("node")
    return ""
