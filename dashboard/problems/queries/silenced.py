"""The Silenced tab: everything that keeps a problem or a recommendation quiet, as rows of one list."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from itertools import islice

from django.db.models import Count, Q, QuerySet
from django.db.models.functions import Left
from django.urls import reverse

from brokers.core import clock
from brokers.core.large_tables import match_unindexed
from brokers.core.nul_characters import replace_nul_characters
from brokers.core.text.formats import format_display_name, format_time_of_day
from brokers.core.text.queue_links import get_failure_group_url
from brokers.findings.codes import Code
from brokers.findings.faults import FINDING_PREFIX
from brokers.findings.silences.levels import format_level
from brokers.findings.silences.matching import describe_author
from brokers.findings.silences.models import Origin, Silence, Until
from brokers.findings.silences.periods import find_error, get_weekly_hours, with_period
from brokers.problems.links import get_problem_url
from brokers.rabbitmq.libraries.work_patterns import WorkPattern
from brokers.registry.models import Broker
from brokers.status.text.work import WORK_LABELS
from dashboard.accounts.rights import Rights, Role
from dashboard.alerts.queries.silence_list import (
    can_end_silence,
    can_view_silence,
    describe_silence,
    describe_target,
)
from dashboard.problems.queries import expectations

_UNTIL_WORSE = "Until it gets worse"
_ENDED_SHOWN, _ENDED_READ = 20, 500


@dataclass(frozen=True, slots=True, kw_only=True)
class SilencedRow:
    """`ends_ms` completes `period`. `end_url` and `edit_url` are empty if the user may not use them."""

    what: str
    url: str = ""
    tag: str = ""
    period: str
    ends_ms: int | None = None
    terms: str = ""
    reason: str
    author: str
    created_ms: int = 0
    end_url: str = ""
    edit_url: str = ""
    # Set for a weekly silence, whose `end_url` ends only the current period.
    delete_url: str = ""
    is_reopened: bool = False
    is_ended: bool = False


def list_silences(rights: Rights, brokers: Mapping[int, Broker], vhost: str) -> list[Silence]:
    """Return the silences that haven't ended: those whose problem has reopened, and then the others, newest first."""
    rows = _select_silences(brokers, vhost).filter(ends_ms__gt=clock.now_ms()).prefetch_related("rule", "broker")
    visible = (row for row in rows if can_view_silence(rights, row))
    return sorted(visible, key=lambda row: (row.exceeded_ms is None, -row.created_ms, row.pk))


def list_silenced_rows(rights: Rights, brokers: Mapping[int, Broker], vhost: str) -> list[SilencedRow]:
    """Return the rows, newest first. Those whose problem has reopened lead, and those that have ended follow."""
    ended = _select_silences(brokers, vhost).filter(ends_ms__lte=clock.now_ms()).order_by("-ends_ms")
    visible = (row for row in ended.prefetch_related("rule", "broker")[:_ENDED_READ] if can_view_silence(rights, row))
    rows = [_build_row(rights, row) for row in (*list_silences(rights, brokers, vhost), *islice(visible, _ENDED_SHOWN))]
    rows += (*_read_work_patterns(rights, brokers, vhost), *_read_team_patterns(rights, brokers, vhost))
    return sorted(rows, key=lambda row: (row.is_ended, not row.is_reopened, -row.created_ms))


def count_silenced_rows(rights: Rights, brokers: Mapping[int, Broker], vhost: str) -> int:
    """Count the rows that haven't ended, without loading the silences."""
    unended = _select_silences(brokers, vhost).filter(ends_ms__gt=clock.now_ms())
    groups = unended.values_list("broker_id", "vhost", Left("fault", len(FINDING_PREFIX))).annotate(Count("pk"))
    total: int = sum(
        count
        for broker_id, own_vhost, fault, count in groups
        if can_view_silence(rights, Silence(broker_id=broker_id, vhost=own_vhost, fault=fault))
    )
    readers = (expectations.list_work_patterns, expectations.list_team_patterns)
    return total + sum(len(read(rights, brokers, vhost)) for read in readers)


def _select_silences(brokers: Mapping[int, Broker], vhost: str) -> QuerySet[Silence]:
    rows = Silence.objects.filter(Q(broker=None) | match_unindexed("broker", *brokers))
    rows = rows.filter(origin__in=(Origin.USER, Origin.RISK, Origin.TEAM))
    return rows.filter(vhost__in=["", replace_nul_characters(vhost)]) if vhost else rows


def _build_row(rights: Rights, silence: Silence) -> SilencedRow:
    is_ended = silence.ends_ms <= clock.now_ms()
    may_end = not is_ended and can_end_silence(rights, silence)
    row = SilencedRow(
        what=describe_silence(silence),
        period="Until you end it",
        reason=silence.reason,
        author=describe_author(silence),
        created_ms=silence.created_ms,
        end_url=reverse("pages:alert_silence_end", args=[silence.pk]) if may_end else "",
    )
    if is_ended:
        return replace(row, period="Ended", ends_ms=silence.ends_ms, is_ended=True)
    if silence.until == Until.TIME:
        return _add_period(row, silence)
    if silence.until == Until.WORSE:
        return _add_levels(row, silence)
    group = silence.groups.first()
    return replace(
        row, url=get_failure_group_url(group.broker_id, group.vhost, group.queue, group.key) if group else ""
    )


def _add_period(row: SilencedRow, silence: Silence) -> SilencedRow:
    if silence.weekly and row.end_url:
        row = replace(row, delete_url=reverse("pages:alert_silence_delete", args=[silence.pk]))
    if error := find_error(silence):
        return replace(row, period="Not applied", terms=error, end_url="" if silence.weekly else row.end_url)
    now_ms = clock.now_ms()
    current = with_period(silence, now_ms)
    is_scheduled = current.starts_ms > now_ms
    terms = "Or until the permission changes" if silence.origin == Origin.RISK else ""
    return replace(
        row,
        period=f"From {format_time_of_day(current.starts_ms)} until" if is_scheduled else "Until",
        ends_ms=current.ends_ms,
        terms=f"Repeats: {get_weekly_hours(silence)}" if silence.weekly else terms,
        end_url="" if silence.weekly and is_scheduled else row.end_url,
    )


def _add_levels(row: SilencedRow, silence: Silence) -> SilencedRow:
    terms = "This time only"
    if silence.recurring:
        terms = "Unused queue" if silence.fault == Code.NO_CONSUMER and silence.origin == Origin.USER else "Every time"
    if not silence.awaits_level:
        terms += ", at any level" if silence.up_to is None else f", up to {format_level(silence.up_to, silence.unit)}"
    finding = expectations.find_expected_finding(silence)
    is_reopened = finding is not None and silence.exceeded_ms is not None
    absence = "Not occurring" if silence.missing_ms else ""
    return replace(
        row,
        url=get_problem_url(finding.get_identity(silence.broker_id or 0)) if finding else "",
        tag="Got worse" if is_reopened else absence,
        period=_UNTIL_WORSE,
        terms=terms,
        is_reopened=is_reopened,
    )


def _read_work_patterns(rights: Rights, brokers: Mapping[int, Broker], vhost: str) -> Iterator[SilencedRow]:
    for profile in expectations.list_work_patterns(rights, brokers, vhost):
        query = {"vhost": profile.vhost, "name": profile.name}
        edit_url = reverse("pages:queue_expect", args=[profile.broker_id], query=query)
        label = WORK_LABELS[WorkPattern(profile.work_pattern)]
        yield SilencedRow(
            what=describe_target(
                "Waiting messages", format_display_name(profile.name), profile.vhost, brokers[profile.broker_id].name
            ),
            period="While the queue keeps its pace",
            terms=f"{label}, {profile.work_interval}" if profile.work_interval else label,
            reason=profile.work_reason,
            author=profile.changed_by,
            created_ms=profile.changed_ms,
            edit_url=edit_url if rights.has_role(Role.OPERATOR, profile.broker_id, profile.vhost, profile.name) else "",
        )


def _read_team_patterns(rights: Rights, brokers: Mapping[int, Broker], vhost: str) -> Iterator[SilencedRow]:
    for team, pattern in expectations.list_team_patterns(rights, brokers, vhost):
        level = "twice the first level" if pattern.up_to is None else pattern.up_to
        terms = "At any level" if level == "any" else f"Up to {level}"
        yield SilencedRow(
            what=describe_target(
                pattern.problem, pattern.name and format_display_name(pattern.name), pattern.vhost, pattern.broker
            ),
            url=reverse("pages:team", args=[team.pk]),
            period=_UNTIL_WORSE,
            terms=terms if pattern.has_upper_level else f"{terms}, if it could be by design",
            reason=pattern.reason,
            author=f"Team file of {team.name}",
        )
