"""Which replays a user sees: those of messages from vhosts that they see."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass
from functools import cache, partial

from brokers.jobs.models import LIVE, Job, JobState
from brokers.messages.replay.replay_job import target_words
from brokers.messages.replay.spec import REPLAY, Spec, Target, spec_of
from brokers.registry.models import Broker
from dashboard.accounts.rights import Power, Rights, Role
from dashboard.queries.replays.dry_run import DryRunSummary, stored_summary

_QUEUES_NAMED = 2
# Of a node, as errors begin with it.
_ADDRESS = re.compile(r"(?<!\S)(\[[0-9a-f:.]+\]|[\w.-]+):[0-9]{2,5}(?=[:.,;]?(\s|$))", re.ASCII)


@dataclass(frozen=True, slots=True)
class Replay:
    """A replay as one user sees it.

    `target` is the broker that messages go to, None if it was removed. `hides_target`: they may not see that place.
    `hides_nodes`: nor the addresses of nodes, since they see only some vhosts.
    """

    job: Job
    spec: Spec
    target: Broker | None
    hides_target: bool
    hides_nodes: bool = False

    @property
    def broker_name(self) -> str:
        """The name of the messages' broker."""
        return self.job.broker.name if self.job.broker else "a removed broker"

    @property
    def noun(self) -> str:
        """What the job is called on its page."""
        return {"nowhere": "deletion", "inbox": "archive job"}.get(self.spec.target.kind, "replay")

    @property
    def target_vhost(self) -> str:
        """The vhost that messages go to."""
        return self.spec.vhost if self.spec.target.vhost is None else self.spec.target.vhost

    @property
    def goes_to(self) -> str:
        """Say where the messages go: to which queues, where a dry run found few."""
        if self.hides_target:
            return "a target you can't access"
        if not self.spec.target.publishes:
            return target_words(self.spec.target)
        if 0 < len(self.reached) <= _QUEUES_NAMED and self.spec.target in {Target(), Target("own_queue")}:
            return ", ".join(self.reached)
        elsewhere = self.spec.target.broker_id is not None
        return target_words(self.spec.target, self.target if elsewhere else None)

    @property
    def reached(self) -> tuple[str, ...]:
        """The queues that its messages reach, as far as the target or a dry run names them."""
        target = self.spec.target
        return (target.queue,) if target.kind == "queue" else self.dry_run.queues if self.dry_run else ()

    @property
    def dry_run(self) -> DryRunSummary | None:
        """What a dry run said before it was started, None if there was none."""
        dry_run = stored_summary(self.job.progress)
        return dry_run.without_places() if dry_run and self.hides_target else dry_run

    @property
    def waits_for(self) -> str:
        """Say why it doesn't move, empty if it does or has ended."""
        return (
            self._censored(str(self.job.progress.get("waits_for") or "")) if self.job.state == JobState.RUNNING else ""
        )

    @property
    def sentence(self) -> str:
        """Say what became of it, or what it needs; empty while it runs."""
        return self._censored(self.job.sentence)

    def _censored(self, sentence: str) -> str:
        if self.hides_target and sentence and self.job.state in {JobState.RUNNING, JobState.FAILED}:
            # What a broker says of a failure names its queues and nodes.
            return "Details are shown only to users who can access the target."
        if not self.hides_nodes:
            return sentence
        censored = _ADDRESS.sub("the broker", sentence)
        return censored[:1].upper() + censored[1:]

    def count(self, name: str) -> int:
        """Return one of the job's counts, 0 where there is none yet."""
        value = self.job.counts.get(name)
        return value if isinstance(value, int) else 0


def ids_seen(rights: Rights, *, states: Iterable[str] = (), broker_id: int | None = None, vhost: str = "") -> list[int]:
    """Return the IDs of the replays that a user can see, newest first. `broker_id` and `vhost` filter by source."""
    jobs = Job.objects.filter(kind=REPLAY)
    if states:
        jobs = jobs.filter(state__in=list(states))
    if broker_id is not None:
        jobs = jobs.filter(broker_id=broker_id)
    places = jobs.order_by("-id").values_list("id", "broker_id", "params__vhost")
    sees = cache(partial(_sees, rights))
    return [pk for pk, broker, source in places if vhost in {"", str(source)} and sees(broker, str(source))]


def under_way(rights: Rights) -> str:
    """Say how many replays have not ended, as far as the user sees them; empty for none. One query."""
    rows = Job.objects.filter(kind=REPLAY, state__in=LIVE).values_list("state", "broker_id", "params__vhost")
    states = Counter(state for state, broker_id, vhost in rows if _sees(rights, broker_id, str(vhost)))
    running = states[JobState.RUNNING] + states[JobState.QUEUED]
    if running:
        return f"{running} running"
    return f"{states.total()} waiting" if states else ""


def replays(rights: Rights, ids: Iterable[int]) -> list[Replay]:
    """Return replays by their ids, in that order; those that are gone are left out."""
    job_ids = list(ids)
    jobs = Job.objects.select_related("broker").in_bulk(job_ids)
    return _for_person(rights, [jobs[job_id] for job_id in job_ids if job_id in jobs])


def visible_replay(rights: Rights, job_id: int) -> Replay | None:
    """Return one replay, None if the user does not see it or it is not there."""
    job = Job.objects.select_related("broker").filter(pk=job_id, kind=REPLAY).first()
    if job is None or not _sees(rights, job.broker_id, str(job.params.get("vhost"))):
        return None
    return _for_person(rights, [job])[0]


def may_steer(rights: Rights, replay: Replay) -> bool:
    """Return whether a user may pause and cancel a replay."""
    return rights.can(Power.REPLAY, replay.job.broker_id, replay.spec.vhost)


def may_send(rights: Rights, replay: Replay) -> bool:
    """Return whether a user may also let it go on, and send messages again: that takes the power at the target too."""
    target = (None, None) if replay.target is None else (replay.target.pk, replay.target_vhost)
    return may_steer(rights, replay) and rights.can(Power.REPLAY, *target)


def _sees(rights: Rights, broker_id: int | None, vhost: str) -> bool:
    # Of a removed broker nobody knows any more whose vhosts those were.
    return rights.may(Role.VIEWER) if broker_id is None else rights.sees_vhost(broker_id, vhost)


def _for_person(rights: Rights, jobs: list[Job]) -> list[Replay]:
    specs = [spec_of(job.params) for job in jobs]
    others = Broker.objects.in_bulk({spec.target.broker_id for spec in specs if spec.target.broker_id is not None})
    visible = []
    for job, spec in zip(jobs, specs, strict=True):
        target = spec.target
        broker = job.broker if target.broker_id is None else others.get(target.broker_id)
        vhost = spec.vhost if target.vhost is None else target.vhost
        hides_target = not _sees(rights, broker.pk if broker else None, vhost)
        hides_nodes = not all(rights.sees_whole(end.pk) for end in (job.broker, broker) if end)
        visible.append(Replay(job, spec, broker, hides_target, hides_nodes))
    return visible
