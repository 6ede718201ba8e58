"""Erases a search result with all its stored copies. This requires the peek and purge permissions."""

import re
from collections.abc import Collection, Iterator
from dataclasses import dataclass

from django.db.models import Count, QuerySet

from brokers.core.units.plurals import format_message_count
from brokers.messages.index.store import retry_if_rescanned
from brokers.messages.jobs.erase.message_copies import MessageCopies
from brokers.messages.models import ArchivedMessage, Place
from brokers.messages.store.undo_copies import list_jobs_with_unanswered_copies
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionRefusedError, Actor, act
from dashboard.accounts.guards import require_permission
from dashboard.accounts.rights import Permission
from dashboard.common.confirmations.contract import Consent, require_confirmation
from dashboard.common.confirmations.preview import DestructiveAction, Loss, Preview
from dashboard.messages.actions.erase import convert_errors, describe_erasure
from dashboard.messages.lists.unscanned_queues import Gap, measure_coverage
from dashboard.messages.queries.visible_scans import ScanScope, load_searchable_scans

_NAMED_IDS = 100
_NOTES = (
    "These are the copies of one message, from each of its attempts in this vhost. Its text in peeks is erased too.",
    "Queues, backups, and the message lists of jobs that ended over a week ago are not affected.",
)


class LastCopiesError(ActionRefusedError):
    """Matching messages are still waiting for a replay, and the user hasn't said which of them to erase."""

    def __init__(self, rows: list[ArchivedMessage]) -> None:
        ids = ", ".join(str(row.pk) for row in rows[:_NAMED_IDS]) + (", …" if len(rows) > _NAMED_IDS else "")
        super().__init__(
            f"The archive has the last copy of {format_message_count(len(rows))} that "
            f"{'is' if len(rows) == 1 else 'are'} still waiting for a replay. Nothing was erased. "
            f"Set last_copies to the IDs to erase ({ids}), or to an empty list to keep them."
        )
        self.rows = rows


@dataclass(frozen=True, slots=True)
class MessageErasure:
    """Both methods raise RefusedError and ActionRefusedError, which can be a LastCopiesError.

    `last_copies` has the IDs of the archived messages that the user has separately chosen to erase.
    """

    actor: Actor
    broker: Broker
    vhost: str
    queue: str
    digest: str
    last_copies: Collection[int] | None = None

    def preview(self) -> Preview:
        with convert_errors():
            return self._describe(self._find_copies())

    def run(self, consent: Consent) -> int:
        """Return the number of erased copies. Raises ConfirmationRequiredError."""
        audit = act(
            self.actor,
            "letters.erase_message",
            needs=None,
            permission=Permission.PURGE,
            broker=self.broker,
            vhost=self.vhost,
            subject=self.queue,
        )
        with audit as done, convert_errors():
            copies = self._find_copies()
            preview = self._describe(copies)
            allowance = require_confirmation(self.actor, preview, consent)
            done.add_details(
                digest=self.digest, last_copies=sorted(self.last_copies or ()), **allowance.to_audit_log_details()
            )
            copies.erase(self.actor.who, self.last_copies or ())
            done.detail = describe_erasure(preview.known_message_count)
        return preview.known_message_count

    @retry_if_rescanned
    def _find_copies(self) -> MessageCopies:
        for permission in (Permission.PURGE, Permission.PEEK):
            require_permission(self.actor.rights, permission, self.broker, self.vhost)
        if not self.vhost or not re.fullmatch(r"(?:[0-9a-f]{2})+", self.digest):
            raise ActionRefusedError("Use the vhost, queue and digest of a search result.")
        visible = load_searchable_scans(self.actor.rights, ScanScope(self.broker.pk, self.vhost))
        archives = [gap for gap in measure_coverage(self.actor.rights, visible).gaps if gap.is_archive]
        if visible.updating or any(
            gap.is_backlog_arriving or not (gap.scan or gap.gap is Gap.INDEXING) for gap in archives
        ):
            raise ActionRefusedError("Warren is still indexing this vhost’s messages. Try again in a minute.")
        return MessageCopies(
            self.broker.pk, self.vhost, self.queue, bytes.fromhex(self.digest), visible.searchable_scans
        )

    def _describe(self, copies: MessageCopies) -> Preview:
        if self.last_copies is None and (waiting := list(copies.archived.order_by("pk"))):
            raise LastCopiesError(waiting)
        chosen = sorted(set(self.last_copies or ()))
        kept = copies.archived.exclude(pk__in=chosen).count()
        counts = list(_count_copies(copies, copies.archived.filter(pk__in=chosen)))
        if not counts:
            counts = [(f"Kept by the peek at {queue}", count) for queue, count in copies.peeked_counts.items() if count]
        return Preview(
            DestructiveAction.DELETE_ARCHIVED,
            (self.broker,),
            {"vhost": self.vhost, "erase_message": self.digest, "last_copies": chosen},
            "Erase copies" if kept else "Erase all copies",
            tuple(Loss(self.broker.name, self.vhost, *row, kind="copies") for row in counts),
            notes=_NOTES,
            warning=f"The archive keeps the {format_message_count(kept)} that you didn’t select." if kept else "",
            undo="You cannot undo this.",
            always=True,
            vhost=self.vhost,
            queue=self.queue,
        )


def _count_copies(copies: MessageCopies, archived: QuerySet[ArchivedMessage]) -> Iterator[tuple[str, int]]:
    for place, queue, count in archived.values_list("place", "queue").annotate(Count("pk")).order_by("queue"):
        label = "Archived without proof of delivery" if place == Place.COPY else Place(place).label
        yield f"{label} from {queue} (last copy)", count
    unanswered = list_jobs_with_unanswered_copies()
    for job, slots in sorted(copies.undo_copies.items(), key=lambda item: item[0].pk):
        risk = " (may be the last copy, if its consumer couldn't retry)" if job.pk in unanswered else ""
        yield f"Kept to undo job {job.pk}{risk}", len(slots)
    for job_id in copies.edits.values_list("job_id", flat=True):
        yield f"Edited message of job {job_id}", 1
