"""Keeps a broker's `Recipient` rows in step with its open problems and their routes."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import batched
from typing import NamedTuple

from brokers.alerts.causes import QUEUE_SLACK_MS
from brokers.alerts.models import Hold, Recipient
from brokers.core.severity import RANKS, Severity
from brokers.notifications.routing.audience import Audience
from brokers.notifications.routing.evidence import Evidence
from brokers.problems.broker_problems import BrokerProblems
from brokers.problems.tracking import GRACE_MS
from brokers.registry.slots import BATCH

# What a problem is about: a queue's vhost and name, or else the problem's key.
_Subject = tuple[str, str] | str


class _Destination(NamedTuple):
    channel_id: int
    team_id: int
    delay_ms: int
    escalation: bool


class Entry(NamedTuple):
    """A channel that should know about a piece of evidence."""

    row: Recipient
    evidence: Evidence


class RecipientList:
    """A broker's open and recently closed recipients. Changes are collected, and `save` writes them in bulk."""

    def __init__(self, broker_id: int, audience: Audience, now_ms: int) -> None:
        self._broker_id = broker_id
        self._audience = audience
        self._now_ms = now_ms
        self._changes: dict[int, dict[str, object]] = defaultdict(dict)
        self.rows: list[Recipient] = []
        self._by_evidence: dict[int | str, list[Recipient]] = defaultdict(list)
        self._by_queue: dict[tuple[int, str, str], list[Recipient]] = defaultdict(list)
        self._load()

    def get_open_rows(self, evidence: Evidence) -> Sequence[Recipient]:
        return self._by_evidence.get(evidence.id, ())

    def match(self, found: Sequence[Evidence]) -> list[Entry]:
        """Return the current recipients of all evidence, and create those that are missing."""
        entries = [entry for evidence in found for entry in self._iter_entries(evidence)]
        if new := [entry.row for entry in entries if entry.row.pk is None]:
            self.save()
            Recipient.objects.bulk_create(new, ignore_conflicts=True, batch_size=BATCH)
            self._load()
            entries = [entry for evidence in found for entry in self._iter_entries(evidence) if entry.row.pk]
        return entries

    def retire_others(self, found: Sequence[Evidence], entries: Sequence[Entry], listed: BrokerProblems) -> None:
        """Update the rows whose problem is gone or is now routed elsewhere."""
        current = {entry.row.pk for entry in entries}
        open_ids = {(evidence.id, evidence.level) for evidence in found}
        ongoing = _list_ongoing_subjects(found)
        unused = []
        for row in self.rows:
            if row.closed_ms is not None or row.pk in current:
                continue
            is_problem = row.alert_id is None
            if is_problem and (row.evidence_id, row.level) not in open_ids:
                if listed.is_complete and not _is_unchecked(row, listed.unchecked_keys):
                    self._end_problem(row, is_superseded=_get_subject(row) in ongoing or row.problem_key in ongoing)
                else:
                    self._wait_for_data(row)
                continue
            if not is_problem and listed.lacks_alerts:
                self.update(row, hold=row.hold or Hold.NO_DATA)
                continue
            if is_problem:
                # The problem is still open, and only its route has changed.
                self.update(row, ended_ms=None)
            if row.sent_ms is not None:
                self.update(row, hold=Hold.RETIRED)
            elif row.ended_ms is None:
                unused.append(row.pk)
        for batch in batched(unused, BATCH, strict=False):
            Recipient.objects.filter(pk__in=batch, sent_ms=None).delete()

    def update(self, row: Recipient, **values: object) -> None:
        for name, value in values.items():
            if getattr(row, name) != value:
                setattr(row, name, value)
                self._changes[row.pk][name] = value

    def save(self) -> None:
        """Write the changes, except to rows that another process has notified meanwhile."""
        if not self._changes:
            return
        sent_ms, groups = {row.pk: row.sent_ms for row in self.rows}, defaultdict(list)
        for pk, values in self._changes.items():
            groups[sent_ms[pk], tuple(values.items())].append(pk)
        self._changes.clear()
        for (at_ms, items), ids in groups.items():
            for batch in batched(ids, BATCH, strict=False):
                Recipient.objects.filter(pk__in=batch, sent_ms=at_ms).update(**dict(items))

    def _load(self) -> None:
        rows = Recipient.objects.filter(broker_id=self._broker_id)
        recent = rows.filter(closed_ms__gte=self._now_ms - QUEUE_SLACK_MS)
        self.rows = sorted(rows.filter(closed_ms=None).union(recent, all=True), key=lambda row: row.pk)
        self._by_evidence.clear()
        self._by_queue.clear()
        for row in self.rows:
            if row.closed_ms is None:
                self._by_evidence[row.evidence_id].append(row)
                # An escalation that was canceled has not informed its channel.
                if row.kind == "queue" and (row.sent_ms is not None or not row.escalation):
                    self._by_queue[row.channel_id, row.vhost, row.source_queue or row.name].append(row)

    def _end_problem(self, row: Recipient, *, is_superseded: bool) -> None:
        self.update(row, ended_ms=min(row.ended_ms or self._now_ms, self._now_ms))
        if row.sent_ms is None:
            self.update(row, hold=row.hold or Hold.RECOVERING)
        elif is_superseded and not row.is_event:
            # An incident ends with its last symptom, however mild that is.
            self.update(row, hold=Hold.SUPERSEDED)
        elif row.hold == Hold.SUPERSEDED:
            # It ends together with the problem that replaced it.
            self.update(row, hold=Hold.RETIRED, ended_ms=self._now_ms)
        else:
            self.update(row, hold=Hold.RETIRED)

    def _wait_for_data(self, row: Recipient) -> None:
        """Keep a row open, because its problem may be missing only for lack of data."""
        self.update(row, hold=row.hold or Hold.NO_DATA)
        if row.hold != Hold.SUPERSEDED:
            self.update(row, ended_ms=None)

    def _iter_entries(self, evidence: Evidence) -> Iterator[Entry]:
        """Yield the evidence's entries. If routes share a channel in the same role, the first route applies."""
        seen = set()
        for channel_id, team_id, delay_ms, escalation in self._iter_destinations(evidence):
            if (channel_id, escalation) not in seen:
                seen.add((channel_id, escalation))
                row = self._get_row(evidence, channel_id, team_id, delay_ms, escalation=escalation)
                is_news = evidence.is_later_symptom and self._needs_later_symptom(row, evidence)
                is_news = is_news or self._is_added_after_acknowledgment(row, evidence)
                yield Entry(row, evidence.without_acknowledgment() if is_news else evidence)

    def _is_added_after_acknowledgment(self, row: Recipient, evidence: Evidence) -> bool:
        """A new owner or channel learns once of what the others were sent, although someone is working on it."""
        stored = evidence.problem.stored
        if evidence.hold != Hold.ACKNOWLEDGED or row.sent_ms is not None or row.escalation or stored is None:
            return False
        earlier = [one for one in self.get_open_rows(evidence) if one.created_ms <= (stored.acknowledged_ms or 0)]
        is_known = any(one.channel_id == row.channel_id and not one.escalation for one in earlier)
        return not is_known and any(one.sent_ms is not None for one in earlier)

    def _needs_later_symptom(self, row: Recipient, evidence: Evidence) -> bool:
        """A program may act on each symptom. Other channels need one only if the incident is new to them."""
        if row.sent_ms is not None or row.escalation:
            return False
        if row.channel_id in self._audience.automated:
            return True
        others = self._by_queue.get((row.channel_id, row.vhost, evidence.problem.source_queue), ())
        return not any(one.sent_ms is not None or one.hold == Hold.ACKNOWLEDGED for one in others)

    def _iter_destinations(self, evidence: Evidence) -> Iterator[_Destination]:
        rows = self.get_open_rows(evidence)
        notified_teams = [row.team_id for row in rows if row.sent_ms is not None]
        # The escalation delay starts when the first channels know.
        may_escalate = any(row.level == evidence.level and (row.sent_ms or row.cause) for row in rows)
        escalating = {row.channel_id for row in rows if row.escalation and may_escalate}
        for route in self._audience.list_routes(evidence, notified_teams):
            first = route.first
            second = route.second
            if not first:
                # The escalation channels are notified first instead, unless their escalation has started.
                first = [channel for channel in route.second if channel.pk not in escalating]
                second = [channel for channel in route.second if channel.pk in escalating]
            for channel in first:
                yield _Destination(channel.pk, route.team_id, evidence.delay_ms, escalation=False)
            if may_escalate:
                for channel in second:
                    yield _Destination(channel.pk, route.team_id, route.escalate_after_ms, escalation=True)

    def _get_row(
        self, evidence: Evidence, channel_id: int, team_id: int, delay_ms: int, *, escalation: bool
    ) -> Recipient:
        """Return a channel's row for the evidence, brought up to date. A new row is not saved."""
        own = [
            row for row in self.get_open_rows(evidence) if (row.channel_id, row.escalation) == (channel_id, escalation)
        ]
        row = next((row for row in own if row.level == evidence.level), None)
        source_queue = "" if channel_id in self._audience.automated else evidence.source_queue
        if row and row.sent_ms is not None:
            self._update_notified_row(row, evidence, source_queue, delay_ms)
            return row
        values = {
            "team_id": team_id,
            "level": evidence.level,
            "severity": evidence.severity,
            "title": evidence.title,
            "topic": evidence.topic,
            "problem_key": evidence.key,
            "source_queue": source_queue,
            "is_loss": evidence.is_loss,
            "is_event": evidence.is_event,
        }
        due_ms, fault = self._now_ms + delay_ms, evidence.problem.fault
        if row:
            # An escalation delay that runs out during a silence starts again afterward.
            has_run_out = escalation and evidence.hold == Hold.SILENCED and (row.due_ms or 0) <= self._now_ms
            self.update(row, ended_ms=None, due_ms=None if has_run_out else min(row.due_ms or due_ms, due_ms), **values)
            return row
        # A problem that gets worse before it is sent doesn't start its delay again.
        waiting = [one.due_ms for one in own if one.due_ms and one.due_ms > self._now_ms and one.level < evidence.level]
        if not escalation:  # Nor does one that gets a new owner.
            same = (one for one in self.get_open_rows(evidence) if one.level == evidence.level and not one.escalation)
            waiting += [one.first_sent_ms or one.due_ms or due_ms for one in same]
        has_changed = any(one.level != evidence.level and one.began_ms >= evidence.began_ms for one in own)
        return Recipient(
            broker_id=self._broker_id,
            alert_id=evidence.alert.id if evidence.alert else None,
            channel_id=channel_id,
            escalation=escalation,
            kind=fault.kind,
            vhost=fault.vhost,
            name=fault.name,
            began_ms=self._now_ms if has_changed else evidence.began_ms,
            onset_ms=evidence.finding.onset_ms if evidence.finding else None,
            created_ms=self._now_ms,
            due_ms=min([due_ms, *waiting]),
            **values,
        )

    def _update_notified_row(self, row: Recipient, evidence: Evidence, source_queue: str, delay_ms: int) -> None:
        has_returned = row.ended_ms is not None and self._now_ms - row.ended_ms > GRACE_MS
        # More loss removes an acknowledgment.
        is_further_loss = evidence.is_loss and (has_returned or row.hold == Hold.ACKNOWLEDGED)
        if (row.failure_group_id or row.is_event) and row.began_ms < evidence.began_ms:
            # It has happened again before its resolution was sent.
            self.update(row, began_ms=evidence.began_ms, due_ms=self._now_ms)
        elif evidence.alert and RANKS[evidence.severity] < RANKS[row.severity]:
            # Its rule was made more severe.
            self.update(row, severity=evidence.severity, began_ms=self._now_ms, due_ms=self._now_ms)
        elif has_returned and row.hold == Hold.SUPERSEDED and evidence.severity == Severity.CRITICAL:
            # It was never resolved, but pages and escalates like a new problem.
            self.update(row, began_ms=self._now_ms, onset_ms=None, due_ms=self._now_ms + delay_ms)
        elif is_further_loss and not evidence.hold and not row.escalation:
            self.update(row, due_ms=self._now_ms)
        elif row.hold == Hold.SILENCED and not (evidence.is_silenced or row.escalation or row.is_event):
            # It has outlasted its silence.
            self.update(row, due_ms=self._now_ms)
        self.update(row, ended_ms=None, problem_key=evidence.key, topic=row.topic or evidence.topic)
        if source_queue and not row.group.startswith("incident:"):
            self.update(row, source_queue=source_queue)


def _is_unchecked(row: Recipient, unchecked: frozenset[str]) -> bool:
    """Return whether a failed detector may be hiding the row's problem, or the worse one that superseded it."""
    if row.hold == Hold.SUPERSEDED:
        return bool(unchecked)
    return row.problem_key in unchecked


def _list_ongoing_subjects(found: Sequence[Evidence]) -> set[_Subject]:
    """Return the subjects that have a detected symptom."""
    faults = (one.problem.fault for one in found if not one.alert and not one.is_event)
    return {(fault.vhost, fault.name) if fault.is_queue_condition else fault.key for fault in faults}


def _get_subject(row: Recipient) -> _Subject:
    if row.kind == "queue" and not row.failure_group_id:
        return row.vhost, row.name
    return row.problem_key
