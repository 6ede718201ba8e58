"""The Silenced tab: everything that keeps a problem or a recommendation quiet, as rows of one list."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from django.db.models import Count, QuerySet
from django.urls import reverse

from brokers.access.accepted_risks import AcceptedRisk
from brokers.alerts.silences import get_weekly_hours
from brokers.core import clock
from brokers.core.nul_characters import replace_nul_characters
from brokers.core.text.formats import format_display_name, format_time_of_day
from brokers.core.units.patterns import unescape_glob
from brokers.rabbitmq.libraries.work_patterns import WorkPattern
from brokers.registry.models import Broker
from brokers.status.text.work import WORK_LABELS
from dashboard.access.queries.findings import TITLES
from dashboard.accounts.rights import Rights, Role
from dashboard.alerts.queries.silence_list import (
    count_silences,
    describe_silence,
    describe_target,
    list_visible_silences,
)
from dashboard.problems.queries import expectations

_UNTIL_WORSE = "Until it gets worse"


@dataclass(frozen=True, slots=True, kw_only=True)
class SilencedRow:
    """`ends_ms` completes `period`. `end_url` and `edit_url` are empty if the user may not use them."""

    what: str
    url: str = ""
    expression: str = ""
    tag: str = ""
    period: str
    ends_ms: int | None = None
    terms: str = ""
    reason: str
    author: str
    created_ms: int = 0
    end_url: str = ""
    edit_url: str = ""
    is_reopened: bool = False
    is_ended: bool = False


def list_silenced_rows(rights: Rights, brokers: Mapping[int, Broker], vhost: str) -> list[SilencedRow]:
    """Return the rows, newest first. Those whose problem has reopened lead, and those that have ended follow."""
    readers = (_read_silences, _read_expectations, _read_work_patterns, _read_team_patterns, _read_accepted_risks)
    rows = [row for read in readers for row in read(rights, brokers, vhost)]
    return sorted(rows, key=lambda row: (row.is_ended, not row.is_reopened, -row.created_ms))


def count_silenced_rows(rights: Rights, brokers: Mapping[int, Broker], vhost: str) -> int:
    """Count the rows that haven't ended, without building them."""
    total = count_silences(rights, _index_by_name(brokers), vhost, clock.now_ms())
    total += expectations.count_entries(rights, brokers, vhost)
    places = _select_risks(brokers, vhost).values_list("broker_id", "vhost").annotate(count=Count("pk"))
    risks: int = sum(count for broker_id, own_vhost, count in places if _is_operator(rights, broker_id, own_vhost))
    return total + risks


def _read_silences(rights: Rights, brokers: Mapping[int, Broker], vhost: str) -> Iterator[SilencedRow]:
    now_ms = clock.now_ms()
    broker_ids = _index_by_name(brokers)
    for silence in list_visible_silences(rights, broker_ids, vhost, now_ms):
        is_ended = silence.ends_ms <= now_ms
        is_scheduled = silence.starts_ms > now_ms and not is_ended
        period = f"From {format_time_of_day(silence.starts_ms)} until" if is_scheduled else "Until"
        hours = None if is_ended else get_weekly_hours(silence)
        broker_id = broker_ids.get(unescape_glob(silence.broker))
        may_end = not is_ended and _is_operator(rights, broker_id, unescape_glob(silence.vhost) if broker_id else "")
        yield SilencedRow(
            what=describe_silence(silence),
            period="Ended" if is_ended else period,
            ends_ms=silence.ends_ms,
            terms=f"Repeats: {hours}" if hours else "",
            reason=silence.reason,
            author=silence.created_by,
            created_ms=silence.created_ms,
            end_url=reverse("pages:alert_silence_end", args=[silence.pk]) if may_end else "",
            is_ended=is_ended,
        )


def _read_expectations(rights: Rights, brokers: Mapping[int, Broker], vhost: str) -> Iterator[SilencedRow]:
    for row in expectations.list_expectations(rights, brokers, vhost):
        stored = row.expectation
        absence = "Not occurring" if stored.missing_ms else ""
        yield SilencedRow(
            what=_describe(stored.title, "" if stored.kind == "vhost" else stored.name, stored.vhost, row.broker.name),
            url=reverse("pages:problem", args=[stored.broker_id, row.problem_key]) if row.problem_key else "",
            tag="Got worse" if row.is_exceeded else absence,
            period=_UNTIL_WORSE,
            terms=row.terms,
            reason=stored.reason,
            author=row.author,
            created_ms=stored.at_ms,
            end_url=reverse("pages:expectation_undo", args=[stored.broker_id, stored.pk]) if row.may_undo else "",
            is_reopened=row.is_exceeded,
        )


def _read_work_patterns(rights: Rights, brokers: Mapping[int, Broker], vhost: str) -> Iterator[SilencedRow]:
    for profile in expectations.list_work_patterns(rights, brokers, vhost):
        query = {"vhost": profile.vhost, "name": profile.name}
        edit_url = reverse("pages:queue_expect", args=[profile.broker_id], query=query)
        label = WORK_LABELS[WorkPattern(profile.work_pattern)]
        yield SilencedRow(
            what=_describe("Waiting messages", profile.name, profile.vhost, brokers[profile.broker_id].name),
            period="While the queue keeps its pace",
            terms=f"{label}, {profile.work_interval}" if profile.work_interval else label,
            reason=profile.work_reason,
            author=profile.changed_by,
            created_ms=profile.changed_ms,
            edit_url=edit_url if _is_operator(rights, profile.broker_id, profile.vhost) else "",
        )


def _read_team_patterns(rights: Rights, brokers: Mapping[int, Broker], vhost: str) -> Iterator[SilencedRow]:
    for team, pattern in expectations.list_team_patterns(rights, brokers, vhost):
        level = "twice the first level" if pattern.up_to is None else pattern.up_to
        terms = "At any level" if level == "any" else f"Up to {level}"
        yield SilencedRow(
            what=_describe(pattern.problem, pattern.name, pattern.vhost, pattern.broker),
            url=reverse("pages:team", args=[team.pk]),
            period=_UNTIL_WORSE,
            terms=terms if pattern.has_upper_level else f"{terms}, if it could be by design",
            reason=pattern.reason,
            author=f"Team file of {team.name}",
        )


def _read_accepted_risks(rights: Rights, brokers: Mapping[int, Broker], vhost: str) -> Iterator[SilencedRow]:
    for risk in _select_risks(brokers, vhost).order_by("pk"):
        if not _is_operator(rights, risk.broker_id, risk.vhost):
            continue
        title = TITLES.get(risk.code, risk.code)
        if risk.user:
            title += f": {format_display_name(risk.user)}"
        may_end = rights.has_role(Role.ADMINISTRATOR, risk.broker_id)
        yield SilencedRow(
            what=_describe(title, "", risk.vhost, brokers[risk.broker_id].name),
            expression=f"{risk.permission} {risk.expression}" if risk.expression else "",
            period="Until",
            ends_ms=round(risk.until.timestamp() * 1000),
            terms="Or until the permission changes",
            reason=risk.reason,
            author=risk.accepted_by,
            created_ms=round(risk.accepted_at.timestamp() * 1000),
            end_url=reverse("pages:access_reopen", args=[risk.broker_id, risk.pk]) if may_end else "",
        )


def _select_risks(brokers: Mapping[int, Broker], vhost: str) -> QuerySet[AcceptedRisk]:
    risks = AcceptedRisk.objects.filter(broker_id__in=brokers, until__gt=clock.now())
    return risks.filter(vhost__in=["", replace_nul_characters(vhost)]) if vhost else risks


def _is_operator(rights: Rights, broker_id: int | None, vhost: str) -> bool:
    return rights.has_role(Role.OPERATOR, broker_id, vhost or None)


def _index_by_name(brokers: Mapping[int, Broker]) -> dict[str, int]:
    return {broker.name: broker_id for broker_id, broker in brokers.items()}


def _describe(what: str, *names: str) -> str:
    return describe_target(what, *(format_display_name(name) if name else "" for name in names))
