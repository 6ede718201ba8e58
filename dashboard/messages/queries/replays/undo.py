"""What dialogs and a job's page show about undo."""

import datetime as dt
from dataclasses import dataclass

from django.urls import reverse

from brokers.core.text import formats
from brokers.jobs.models import Job
from brokers.messages.jobs.erase.job_copies import count_copies, list_follow_up_jobs
from brokers.messages.ledger.spec import HOLD_NONE, DeleteSpec, ReplaySpec, parse_replay_spec
from brokers.messages.sending.undo.availability import UndoOffer
from brokers.messages.store.undo_copies import count_dropped_copies, summarize_undo_copies
from dashboard.accounts.models import AuditEntry
from dashboard.accounts.rights import Permission, Rights, Role
from dashboard.messages.queries.replays.visible_replays import Replay, load_replays


@dataclass(frozen=True, slots=True)
class UndoNotice:
    offer: UndoOffer
    # Empty unless this user can solve a problem there.
    settings_url: str

    @property
    def is_routine(self) -> bool:
        return not self.offer.needs_administrator and self.offer.keeps_copies


@dataclass(frozen=True, slots=True)
class UndoCard:
    """`count` includes the `unanswered` copies, which don't expire, but not the `dropped` ones."""

    count: int
    unanswered: int
    dropped: int
    expires_at: dt.datetime | None
    follow_ups: list[Replay]
    replay_url: str
    may_erase: bool
    is_erased: bool

    @property
    def expiring(self) -> int:
        return self.count - self.unanswered


def build_undo_notice(rights: Rights, offer: UndoOffer) -> UndoNotice:
    has_link = offer.needs_administrator and rights.has_role(Role.ADMINISTRATOR)
    return UndoNotice(offer, reverse("pages:message_settings", fragment="storage") if has_link else "")


def build_undo_card(rights: Rights, replay: Replay, zone: dt.tzinfo) -> UndoCard | None:
    """Return None unless the job has ended, and has copies or is a replay or deletion that handled messages."""
    job = replay.job
    if job.is_live or job.broker_id is None or replay.spec.archives:
        return None
    copies = summarize_undo_copies(job.pk)
    if replay.spec.is_put_back and not copies.count:
        return None
    if not copies.count and not any(map(replay.get_message_count, ("sent", "deleted", "in_doubt", "safety_copies"))):
        return None
    follow_up_ids = [other.pk for other in list_follow_up_jobs(job)]
    is_erased = _was_erased(job) and not count_copies([job.pk, *follow_up_ids]).total
    return UndoCard(
        copies.count,
        copies.unanswered,
        count_dropped_copies(job.pk),
        formats.to_datetime(copies.expires_ms, zone) if copies.expires_ms else None,
        load_replays(rights, follow_up_ids),
        reverse("pages:replay_selection", args=[job.broker_id], query=_build_replay_params(replay)),
        not is_erased and rights.has_permission(Permission.PURGE, job.broker_id, replay.spec.vhost, replay.spec.queue),
        is_erased,
    )


def _was_erased(job: Job) -> bool:
    erasures = AuditEntry.objects.filter(action="letters.erase", outcome="done")
    return erasures.filter(intent__job=job.pk, intent__job_created_ms=job.created_ms).exists()


def describe_duplicate_risk(job: Job) -> str:
    """Return the warning for using a job's undo copies, or "" if the job only deleted the messages."""
    spec = parse_replay_spec(job.params)
    if isinstance(spec, DeleteSpec):
        return ""
    warning = (
        f"These messages were already sent (job {job.pk}), and Warren can't recall them. If you replay them again, "
        "consumers may process them twice."
    )
    return f"{warning} The copy is the original, without the edit." if spec.is_edited else warning


def _build_replay_params(replay: Replay) -> dict[str, str]:
    """Open the dialog with the job's own target."""
    spec = replay.spec
    params = {"vhost": spec.vhost, "name": spec.queue, "undo_of": str(replay.job.pk)}
    if not isinstance(spec, ReplaySpec) or replay.hides_target or replay.target is None or spec.is_edited:
        return params
    target = spec.target
    options = {
        "to": target.kind,
        "to_queue": target.queue,
        "to_exchange": target.exchange,
        "key": target.key,
        "to_vhost": target.vhost,
        "to_broker": target.broker_id,
        "often": "on" if spec.hold_after == HOLD_NONE else "",
    }
    return params | {name: str(value) for name, value in options.items() if value}
