"""Decides which recipients of one broker are notified now."""

from collections.abc import Sequence
from functools import cached_property

from brokers.alerts.causes import OF_A_QUEUE
from brokers.alerts.models import Alert, Hold, Notification, Recipient
from brokers.core.clock import HOUR_MS
from brokers.core.severity import RANKS, Severity
from brokers.jobs.periodic.parts import run_part
from brokers.notifications.due_check import get_reminder_cutoff_ms
from brokers.notifications.message import Message
from brokers.notifications.outbox import enqueue_firing_notification, join_notification
from brokers.notifications.routing.groups import get_symptom_order, group_entries
from brokers.notifications.routing.labels import add_labels, choose_labels
from brokers.notifications.routing.queue_incidents import NotifiedQueues
from brokers.notifications.routing.recipients import Entry, RecipientList
from brokers.notifications.routing.recurring import RecurringAlertDetector
from brokers.notifications.routing.suppression import Suppression
from brokers.notifications.text.firing_message import FiringMessageBuilder
from brokers.notifications.text.layout import list_source_queues

SUPPRESSION_PART = "Notification suppression"

# Alerts that fire within seconds share a message. The group is complete once a poll adds no more.
WAIT_MS, SETTLED_MS = 10_000, 6_000
# Alerts and detected problems that join an already notified group are batched and sent at most this often.
AGAIN_MS, PROBLEMS_AGAIN_MS = 300_000, 30_000
# An error text that varies can create failure groups without end. After this many notifications, they are sent hourly.
_FLOOD_COUNT, _FLOOD_WINDOW_MS = 5, 6 * HOUR_MS


class FiringNotifier:
    """Creates one broker's first notifications, reminders and escalations."""

    def __init__(self, broker_id: int, recipients: RecipientList, builder: FiringMessageBuilder, now_ms: int) -> None:
        self._broker_id = broker_id
        self._recipients = recipients
        self._builder = builder
        self._now_ms = now_ms
        self._recurrences = RecurringAlertDetector(now_ms)
        self._remind_ms = get_reminder_cutoff_ms(now_ms)

    def notify(self, entries: Sequence[Entry]) -> int:
        """Queue the notifications that are due, and return how many were queued."""
        for row, evidence in entries:
            if evidence.hold or not self._is_due(row):
                self._recipients.update(row, hold=evidence.hold)
        active = [entry for entry in entries if not entry.evidence.hold]
        count = 0
        if self._join_incidents(active) and any(self._is_due(entry.row) for entry in active):
            count = self._notify_groups(active)
        self._recipients.save()
        return count

    def _notify_groups(self, entries: Sequence[Entry]) -> int:
        """Stop if the rows or channels change meanwhile. The next run then decides about the rest."""
        groups = group_entries(entries, self._recipients.rows, self._queues)
        due = [(key, own) for key, own in groups.items() if any(self._is_due(entry.row) for entry in own)]
        count = 0
        for (channel_id, _, group), own in sorted(due, key=lambda item: min(map(_get_order, item[1]))):
            if count and not self._join_incidents(own):
                break
            members = [entry for entry in own if entry.row.sent_ms is None or entry.row.group == group]
            if batch := self._select_batch(members, self._last_sent_ms.get((channel_id, group))):
                self._recipients.save()
                rows = [entry.row for entry in batch]
                batch.sort(key=get_symptom_order if all(row.source_queue for row in rows) else _get_order)
                message = self._builder.build(batch, group)
                self._label_new_rows(batch, message)
                if not enqueue_firing_notification(add_labels(message, rows), rows, group, batch[0].evidence.rule):
                    break
                count += 1
        return count

    def _label_new_rows(self, entries: Sequence[Entry], message: Message) -> None:
        """The labels are saved together with the notification."""
        new = [entry for entry in entries if entry.row.sent_ms is None]
        for entry, team in zip(new, self._builder.list_teams(new), strict=True):
            entry.row.labels = choose_labels(entry, message, team, self._recipients.get_open_rows(entry.evidence))

    def _join_incidents(self, entries: Sequence[Entry]) -> bool:
        """Add each new symptom to its queue's notification, unless it is worse. Return False after a conflict."""
        new = [entry for entry in entries if entry.row.source_queue and entry.row.sent_ms is None]
        if not new:
            return True
        covering: list[Recipient | None] = run_part(
            SUPPRESSION_PART, self._broker_id, lambda: list(map(self._queues.find_covering_row, new)), default=[]
        )
        joining: dict[tuple[int | None, int | None, str], tuple[list[Recipient], Recipient]] = {}
        for entry, other in zip(new, covering, strict=False):
            if other:
                rows, _ = joining.setdefault((other.notification_id, other.first_sent_ms, other.group), ([], other))
                rows.append(entry.row)
        self._recipients.save()
        return all(join_notification(rows, other) for rows, other in joining.values())

    def _select_batch(self, entries: Sequence[Entry], sent_ms: int | None) -> list[Entry]:
        """Return the members of a group to notify about now."""
        due = [entry for entry in entries if self._is_due(entry.row)]
        if not due:
            return []
        is_escalation = due[0].row.escalation
        is_too_soon = sent_ms is not None and self._now_ms - sent_ms < self._get_batch_interval_ms(due, entries)
        must_wait = is_too_soon and not is_escalation and not any(row.alert_id and row.has_worsened for row, _ in due)
        ready = self._apply_holds(due, must_wait=must_wait)
        if not ready or self._is_growing(ready):
            return []
        if is_escalation:
            return ready

        selected = {row.pk for row, _ in ready}
        if any(self._needs_reminder(row) for row, _ in ready):
            # A reminder also covers the notified members that aren't due.
            selected |= {row.pk for row, _ in entries if row.sent_ms and not self._is_due(row)}
        # An incident includes its members that haven't lasted long yet.
        queues = list_source_queues([row for row, _ in ready])
        for row, evidence in entries:
            is_symptom = (row.vhost, row.source_queue) in queues and row.hold != Hold.RECURRING
            if (evidence.incident or is_symptom) and row.sent_ms is None and not row.cause:
                selected.add(row.pk)
        return [entry for entry in entries if entry.row.pk in selected]

    def _apply_holds(self, due: Sequence[Entry], *, must_wait: bool) -> list[Entry]:
        """Record why each due entry is held, and return the entries that aren't."""
        # A hold can depend on other rows, so no row changes until all holds are known.
        # If that fails, a redundant notification is better than none.
        no_holds = [("", "")] * len(due)
        holds = run_part(SUPPRESSION_PART, self._broker_id, lambda: list(map(self._find_hold, due)), default=no_holds)
        default_hold = Hold.BATCHED if must_wait else ""
        for entry, (hold, cause) in zip(due, holds, strict=True):
            self._recipients.update(entry.row, hold=hold or default_hold, cause=cause)
        return [entry for entry in due if not entry.row.hold]

    def _is_growing(self, entries: Sequence[Entry]) -> bool:
        """Return whether alerts are still joining the group, and its first alert can wait for them."""
        fired_ms = [evidence.alert.fired_ms or self._now_ms for _, evidence in entries if evidence.alert]
        if not fired_ms:
            return False
        since_last_ms = abs(self._now_ms - max(fired_ms))
        since_first_ms = abs(self._now_ms - min(fired_ms))
        return since_last_ms < SETTLED_MS and since_first_ms < WAIT_MS

    def _get_batch_interval_ms(self, due: Sequence[Entry], entries: Sequence[Entry]) -> int:
        rules = {evidence.rule for _, evidence in entries}
        if len(rules) == 1 and None not in rules:
            return AGAIN_MS
        if not all(row.failure_group_id for row, _ in due):
            return PROBLEMS_AGAIN_MS
        sent = {row.sent_ms for row, _ in entries if row.failure_group_id and row.sent_ms}
        is_flood = sum(self._now_ms - at_ms < _FLOOD_WINDOW_MS for at_ms in sent) >= _FLOOD_COUNT
        return HOUR_MS if is_flood else PROBLEMS_AGAIN_MS

    def _find_hold(self, entry: Entry) -> tuple[str, str]:
        """Return why a due recipient is not notified, and the title of what it got instead."""
        row, evidence = entry
        if (alert := evidence.alert) and alert.rule.measure in OF_A_QUEUE and not alert.missing:
            fields = {"slot": alert.slot, "severity": alert.severity, "began_ms": alert.began_ms}
            unsaved = Alert(rule=alert.rule, broker_id=self._broker_id, kind=row.kind, **fields)
            if self._recurrences.find_mute_for_alert(unsaved):
                return Hold.RECURRING, ""
        if row.sent_ms is not None:
            return "", ""
        if row.escalation and self._is_cause_handled(entry):
            return Hold.ACKNOWLEDGED, ""
        hold, other = self._suppression.find_hold(entry)
        return hold, other.title if other else ""

    def _is_cause_handled(self, entry: Entry) -> bool:
        """Return whether the first channels got only a cause, which someone has since acknowledged or silenced."""
        first = [row for row in self._recipients.get_open_rows(entry.evidence) if not row.escalation]
        causes = (None if row.sent_ms else self._suppression.find_hold(Entry(row, entry.evidence))[1] for row in first)
        return bool(first) and all(cause and cause.hold in {Hold.ACKNOWLEDGED, Hold.SILENCED} for cause in causes)

    def _is_due(self, row: Recipient) -> bool:
        return (row.due_ms is not None and row.due_ms <= self._now_ms) or self._needs_reminder(row)

    def _needs_reminder(self, row: Recipient) -> bool:
        if row.sent_ms is None or row.sent_ms > self._remind_ms or row.escalation or row.failure_group_id:
            return False
        return (
            not row.is_event
            and row.severity != Severity.NOTICE
            and self._unsent.get(row.notification_id or 0) != Notification.Outcome.DUE
        )

    @cached_property
    def _unsent(self) -> dict[int, str]:
        """The outcome of each recipient's notification that wasn't delivered."""
        ids = list({row.notification_id for row in self._recipients.rows if row.notification_id})
        rows = Notification.objects.exclude(outcome=Notification.Outcome.SENT).only("outcome")
        return {pk: row.outcome for pk, row in rows.in_bulk(ids).items()}

    @cached_property
    def _failed(self) -> set[int]:
        return {pk for pk, outcome in self._unsent.items() if outcome == Notification.Outcome.GIVEN_UP}

    @cached_property
    def _suppression(self) -> Suppression:
        return Suppression(self._recipients.rows, self._failed, self._builder.audience, self._now_ms)

    @cached_property
    def _queues(self) -> NotifiedQueues:
        return NotifiedQueues(self._broker_id, self._recipients.rows, self._failed)

    @cached_property
    def _last_sent_ms(self) -> dict[tuple[int, str], int]:
        """When each channel was last notified about each open group. Future times mean that the clock was set back."""
        last: dict[tuple[int, str], int] = {}
        for row in self._recipients.rows:
            if row.ended_ms is None and not row.escalation and row.sent_ms and row.sent_ms <= self._now_ms:
                last[row.channel_id, row.group] = max(row.sent_ms, last.get((row.channel_id, row.group), 0))
        return last


def _get_order(entry: Entry) -> tuple[bool, bool, bool, int, int, int]:
    """Sort causes before their effects, so that a cause that is sent now suppresses its effects."""
    row, rule = entry.row, entry.evidence.rule
    position = OF_A_QUEUE.index(rule.measure) if rule and rule.measure in OF_A_QUEUE else 0
    is_outage = bool(row.topic) and not (rule and row.vhost)
    return row.escalation, not is_outage, rule is None, position, rule.pk if rule else RANKS[row.severity], row.pk
