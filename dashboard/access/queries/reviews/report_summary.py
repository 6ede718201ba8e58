"""Writes the first page of a report. It uses only what the report recorded, never the broker's current state."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from brokers.access.queue_findings import OTHER_QUEUES
from brokers.access.reviews.snapshot import Coverage
from brokers.access.suggestions.limits import RECOMMENDED_AFTER_DAYS, UNUSED_AFTER_DAYS
from brokers.core.clock import DAY_MS, HOUR_MS, MINUTE_MS
from brokers.core.text.wording import format_quantity, format_truncated_list, join_as_english_list
from dashboard.access.queries.reviews.report import Report, ReportFinding
from dashboard.access.queries.through_warren import WarrenAccess

_NAMES: Final = 5
_DECISIONS: Final = {"narrow": "Narrow", "remove": "Remove", "keep": "Keep", "": "Undecided"}
# Only for reports of version 1, whose summary described access by its findings.
_FINDINGS: Final = {
    "everything": "can read, purge and delete every queue in a vhost",
    OTHER_QUEUES: "can read, purge or delete queues of other applications, or queues with no known owner",
    "other_exchanges": "can delete exchanges that only other applications were seen using",
}


@dataclass(frozen=True, slots=True)
class Statement:
    """A bold lead-in, the text that follows it, and a nested list."""

    lead: str
    text: str = ""
    items: Sequence[str] = ()


def format_observed_time(duration_ms: int) -> str:
    """Format a duration in words, rounding down: `12 minutes`, `36 hours`, `90 days`."""
    for unit, unit_ms, minimum in (("day", DAY_MS, 2), ("hour", HOUR_MS, 2), ("minute", MINUTE_MS, 1)):
        if duration_ms >= minimum * unit_ms:
            return format_quantity(duration_ms // unit_ms, unit)
    return "less than a minute"


def describe_observed_time(coverage: Coverage, period_ms: int) -> str:
    """Return how long Warren received broker events, or else how long it polled."""
    for source, suffix in (("events", ""), ("polling", " (polling only)")):
        if duration_ms := coverage.compute_observed_ms(source, period_ms):
            return format_observed_time(duration_ms) + suffix
    return ""


def summarize_report(report: Report, members: WarrenAccess) -> dict[str, list[Statement]]:
    """Return the statements under each heading of the first page."""
    return {
        "Time observed": [_describe_evidence(report)],
        "Decisions": list(_describe_decisions(report)),
        "Remaining risks": [
            *_describe_broad_access(report),
            _describe_findings(report.findings, _FINDINGS if report.version == 1 else {}),
            *_describe_risks(report),
            _describe_members(members),
        ],
    }


def _describe_evidence(report: Report) -> Statement:
    period_ms = report.until_ms - report.since_ms
    events_ms = report.coverage.compute_observed_ms("events", period_ms)
    text = f"The review period is {format_observed_time(period_ms)}."
    if not events_ms:
        text += " Without broker events, Warren misses short-lived connections."
    elif events_ms < UNUSED_AFTER_DAYS * DAY_MS:
        job = "daily" if events_ms < DAY_MS else "weekly" if events_ms < RECOMMENDED_AFTER_DAYS * DAY_MS else "monthly"
        text += f" Access that looks unused may be needed by a {job} job or by error handling."
    if gaps := report.coverage.sources["events"].gaps:
        text += f" The event data has {format_quantity(gaps, 'gap')}."
    observed = describe_observed_time(report.coverage, period_ms)
    return Statement(f"Warren observed usage for {observed}." if observed else "Warren observed no usage.", text)


def _describe_decisions(report: Report) -> Iterator[Statement]:
    for decision, label in _DECISIONS.items():
        if entries := [entry for entry in report.entries if entry.decision == decision]:
            text, vhosts = _count_users(entry.user for entry in entries), len({entry.vhost for entry in entries})
            text += "." if report.vhost else f" in {format_quantity(vhosts, 'vhost')}."
            if decision in {"narrow", "remove"}:
                pending = sum(not entry.applied_ms for entry in entries)
                text += f" {format_quantity(pending, 'change')} not applied yet." if pending else " Applied."
            yield Statement(f"{label}:", text)
    if report.undone_users:
        yield Statement("Applied, then undone:", f"changes for {_count_users(report.undone_users)}.")


def _describe_broad_access(report: Report) -> Iterator[Statement]:
    """Count the rows of section 1 that apply to every queue."""
    users = defaultdict[tuple[str, ...], list[str]](list)
    for entry in report.entries:
        if entry.on_every_queue:
            users[entry.on_every_queue].append(entry.user)
    for verbs in sorted(users, key=len, reverse=True):
        text = f"can {join_as_english_list(verbs)} every queue{'' if report.vhost else ' in a vhost'}."
        yield Statement(_count_users(users[verbs]), text)


def _describe_findings(findings: Sequence[ReportFinding] | None, phrases: Mapping[str, str]) -> Statement:
    if findings is None:
        return Statement("Open findings are unknown.", "Warren couldn’t read them from the broker.")
    groups = defaultdict[tuple[str, str], list[str]](list)
    for finding in findings:
        groups[finding.code, finding.title].append(finding.user)
    items = [
        f"{_count_users(users)} {phrases[code]}."
        if code in phrases
        else f"{title}: {_count_users(users) if all(users) else format_quantity(len(users), 'finding')}."
        for (code, title), users in groups.items()
    ]
    return Statement(
        f"{format_quantity(len(findings), 'open finding')}." if findings else "No open findings.", "", items
    )


def _describe_risks(report: Report) -> Iterator[Statement]:
    if weak := [entry.user for entry in report.entries if entry.has_little_evidence]:
        yield Statement(
            f"{format_quantity(len(weak), 'change')} applied on little evidence.",
            f"Warren had seen too little of {_count_users(weak)} to recommend a change. Clients may be refused later.",
        )
    if report.refusals:
        yield Statement(
            f"{format_quantity(len(report.refusals), 'refusal')} after permission changes.",
            f"{_count_users(one.user for one in report.refusals)} tried to use access that a change removed.",
        )
    elif report.refusals is None:
        yield Statement("Refusals weren’t checked.")
    elif log_ms := report.coverage.compute_observed_ms("log", report.until_ms - report.since_ms):
        text = f"Warren read the broker log for {format_observed_time(log_ms)}."
        if applied := [entry.applied_ms for entry in report.entries if entry.applied_ms]:
            text += (
                f" The usage data ends {format_observed_time(report.until_ms - max(applied))} after the last change."
            )
        yield Statement("No open refusals.", text)
    else:
        yield Statement("Refusals are unknown.", "Warren didn’t receive the broker log.")
    accepted = " ".join(f"{title}: {count:,}." for title, count in Counter(one.title for one in report.risks).items())
    yield Statement(
        f"{format_quantity(len(report.risks), 'accepted risk')}." if accepted else "No accepted risks.", accepted
    )
    if report.clients:
        users = _count_users(one.user for one in report.clients)
        yield Statement("Connected, but not reviewed:", f"{users}. Their access is unknown.")
    if report.gaps:
        yield Statement("Incomplete.", report.gaps)
    if report.external_backends:
        yield Statement("Not reviewed:", f"users who are authorized through {' or '.join(report.external_backends)}.")


def _describe_members(members: WarrenAccess) -> Statement:
    if members.principals is None:
        return Statement("Access through Warren.", members.note)
    kinds = Counter(one.kind for one in members.principals if {"purge", "delete"}.intersection(one.can))
    nouns = {"member": "member", "service_account": "service account", "token": "API token"}
    who = join_as_english_list([format_quantity(count, nouns[kind]) for kind, count in sorted(kinds.items())])
    return Statement("Access through Warren.", f"{who or 'Nobody'} can purge or delete queues. See appendix E.")


def _count_users(users: Iterable[str]) -> str:
    names = sorted(set(users))
    return f"{format_quantity(len(names), 'user')} ({format_truncated_list(names[:_NAMES], len(names))})"
