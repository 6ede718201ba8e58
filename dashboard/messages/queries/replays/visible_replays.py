"""Loads the replays that a user can see. Seeing a replay requires access to its source vhost."""

import re
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field
from functools import cache, partial
from itertools import islice

from django.db.models import Q
from django.db.models.fields.json import KT
from django.http import Http404
from django.urls import reverse

from brokers.core.large_tables import iter_in_pages, match_unindexed
from brokers.jobs.models import LIVE, Job, JobState
from brokers.messages.content.reading import ContentReader, load_content_reader
from brokers.messages.ledger.replay_job import describe_target
from brokers.messages.ledger.spec import REPLAY, Spec, Target, parse_replay_spec
from brokers.messages.ledger.state import load_state
from brokers.messages.sending.undo.answers import list_open_questions
from brokers.messages.sending.watch.replay_outcome import ReplayResult, get_replay_result
from brokers.registry.models import Broker
from dashboard.accounts.rights import Permission, Rights, Role
from dashboard.messages.queries.replays.dry_run import DryRunSummary, load_stored_dry_run_summary

_QUEUES_NAMED = 2
# Matches a node's host and port in an error message.
_ADDRESS = re.compile(r"(?<!\S)(\[[0-9a-f:.]+\]|[\w.-]+):[0-9]{2,5}(?=[:.,;]?(\s|$))", re.ASCII)


@dataclass(frozen=True, slots=True)
class Replay:
    """A replay job, with flags that say which details the current user may see.

    `target` is the broker that receives the messages, or None if that broker was removed from Warren.
    """

    job: Job
    spec: Spec
    target: Broker | None
    hides_target: bool
    hides_nodes: bool = False
    reader: ContentReader = field(default_factory=ContentReader)
    may_peek: bool = False
    may_reveal: bool = False
    hides_ids: bool = False
    # Set only by `actions.reveal.reveal_ledger`, which writes the audit log.
    is_ledger_revealed: bool = False

    @property
    def target_description(self) -> str:
        """A description of where the messages go. If a dry run found only a few queues, they are listed by name."""
        if self.hides_target:
            return "a target you can't access"
        is_sent_back = self.spec.target in {Target(), Target("own_queue"), Target("own_queue", keep_routing_key=True)}
        if is_sent_back and 0 < len(self.target_queues) <= _QUEUES_NAMED:
            return ", ".join(self.target_queues)
        return describe_target(self.spec, self.target)

    @property
    def target_queues(self) -> tuple[str, ...]:
        """Empty if the replay doesn't target a specific queue and had no dry run."""
        target = self.spec.target
        if target and target.kind == "queue":
            return (target.queue,)
        return self.dry_run_summary.queues if self.dry_run_summary else ()

    @property
    def dry_run_summary(self) -> DryRunSummary | None:
        """The summary of the dry run, without the details that this user may not see. None if there was no dry run."""
        dry_run = load_stored_dry_run_summary(self.job.progress)
        if dry_run is None:
            return None
        return dry_run.without_target_names() if self.hides_target else dry_run.with_masked_routing_keys(self.reader)

    @property
    def stall_reason(self) -> str:
        """The reason that a running replay is stalled, or ""."""
        if self.job.state == JobState.RUNNING:
            return self._redact_status_message(load_state(self.job.progress).stall_reason)
        return ""

    @property
    def is_waiting_for_consumers(self) -> bool:
        return load_state(self.job.progress).is_waiting_for_consumers

    @property
    def retry_questions(self) -> list[str]:
        return [] if self.hides_target else list_open_questions(self.job)

    @property
    def result(self) -> ReplayResult:
        return get_replay_result(self.job, self.spec)

    @property
    def status_message(self) -> str:
        """The job's status message, redacted for this user. Empty while the job is running."""
        return self._redact_status_message(self.job.detail)

    @property
    def status_without_warnings(self) -> str:
        """The status message for a page that shows the result's warnings separately."""
        message = self.status_message
        for warning in self.result.warnings:
            message = message.replace(f" {warning}", "")
        return message

    @property
    def safety_copies_url(self) -> str:
        """The URL of the queue's safety copies, or "" if the job kept none or the user may not see messages."""
        if not (self.get_message_count("safety_copies") and self.job.broker_id and self.may_peek):
            return ""
        query = {"vhost": self.spec.vhost, "name": self.spec.queue}
        return reverse("pages:safety_copies", args=[self.job.broker_id], query=query)

    def _redact_status_message(self, detail: str) -> str:
        if self.hides_target and detail and self.job.state in {JobState.RUNNING, JobState.FAILED}:
            # A broker's error messages can name its queues and nodes.
            return "Details are shown only to users who can access the target."
        if not self.hides_nodes:
            return detail
        censored = _ADDRESS.sub("the broker", detail)
        return censored[:1].upper() + censored[1:]

    def get_message_count(self, name: str) -> int:
        """Return one of the job's message counters, such as "sent", or 0 if it is not set yet."""
        value = self.job.counts.get(name)
        return value if isinstance(value, int) else 0


def list_visible_replay_ids(
    rights: Rights,
    *,
    states: Iterable[str] = (),
    which: Q | None = None,
    broker_id: int | None = None,
    vhost: str = "",
    limit: int | None = None,
) -> list[int]:
    """Return the IDs, newest first. `broker_id` and `vhost` filter by the replay's source."""
    jobs = Job.objects.filter(which or Q(), kind=REPLAY)
    if states:
        jobs = jobs.filter(state__in=list(states))
    if broker_id is not None:
        jobs = jobs.filter(broker_id=broker_id)
    places = jobs.order_by("-id").values_list("id", "broker_id", KT("params__vhost"))
    sees = cache(partial(_can_view_vhost, rights))
    rows = iter(places) if limit is None else iter_in_pages(places, 100)
    visible = (pk for pk, broker, source in rows if vhost in {"", str(source)} and sees(broker, str(source)))
    return list(islice(visible, limit))


def describe_active_replays(rights: Rights) -> str:
    """Return a label such as `2 running` for the user's unfinished replays, or "". Runs one query."""
    rows = Job.objects.filter(match_unindexed("kind", REPLAY), state__in=LIVE).values_list(
        "state", "broker_id", "params__vhost"
    )
    states = Counter(state for state, broker_id, vhost in rows if _can_view_vhost(rights, broker_id, str(vhost)))
    running = states[JobState.RUNNING] + states[JobState.QUEUED]
    if running:
        return f"{running} running"
    return f"{states.total()} waiting" if states else ""


def load_replays(rights: Rights, ids: Iterable[int]) -> list[Replay]:
    """Return the replays with these IDs, in order, skipping any that were deleted."""
    job_ids = list(ids)
    jobs = Job.objects.select_related("broker").in_bulk(job_ids)
    return _build_replays_for_user(rights, [jobs[job_id] for job_id in job_ids if job_id in jobs])


def get_visible_replay(rights: Rights, job_id: int) -> Replay | None:
    """Return a replay, or None if it doesn't exist or the user can't see it."""
    job = Job.objects.select_related("broker").filter(pk=job_id, kind=REPLAY).first()
    if job is None or not _can_view_vhost(rights, job.broker_id, str(job.params.get("vhost"))):
        return None
    return _build_replays_for_user(rights, [job])[0]


def get_replay_or_404(rights: Rights, job_id: int) -> Replay:
    replay = get_visible_replay(rights, job_id)
    if replay is None:
        raise Http404("This replay does not exist, or you don't have access to it.")
    return replay


def can_pause_replay(rights: Rights, replay: Replay) -> bool:
    """Return whether a user may pause and cancel a replay."""
    return rights.has_permission(Permission.REPLAY, replay.job.broker_id, replay.spec.vhost, replay.spec.queue)


def _can_view_vhost(rights: Rights, broker_id: int | None, vhost: str) -> bool:
    # The grants of a removed broker are gone, so require access to all brokers.
    return rights.has_role(Role.VIEWER) if broker_id is None else rights.can_see_vhost(broker_id, vhost)


def _build_replays_for_user(rights: Rights, jobs: list[Job]) -> list[Replay]:
    specs = [parse_replay_spec(job.params) for job in jobs]
    others = Broker.objects.in_bulk({spec.target_broker_id for spec in specs if spec.target_broker_id is not None})
    visible, reader = [], load_content_reader() if jobs else ContentReader()
    for job, spec in zip(jobs, specs, strict=True):
        broker = job.broker if spec.target_broker_id is None else others.get(spec.target_broker_id)
        hides_ids = not rights.can_see_message_ids(job.broker_id, spec.vhost, spec.queue)
        hides_target = hides_ids or not _can_view_vhost(rights, broker.pk if broker else None, spec.target_vhost)
        hides_nodes = not all(rights.can_see_whole_broker(end.pk) for end in (job.broker, broker) if end)
        may_peek = rights.has_permission(Permission.PEEK, job.broker_id, spec.vhost, spec.queue)
        may_reveal = may_peek and rights.has_permission(Permission.REVEAL, job.broker_id, spec.vhost, spec.queue)
        visible.append(Replay(job, spec, broker, hides_target, hides_nodes, reader, may_peek, may_reveal, hides_ids))
    return visible
