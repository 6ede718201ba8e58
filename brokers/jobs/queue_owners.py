"""Tells jobs which team owns a queue. `brokers.teams` is a higher layer, so it registers the lookup."""

from collections.abc import Callable

from brokers.core.versions import check_caches_once
from brokers.jobs.models import Job

type OwnerLookup = Callable[[int, str, str], int | None]

_lookups: list[OwnerLookup] = []


def register_owner_lookup(lookup: OwnerLookup) -> None:
    _lookups[:] = [lookup]


def find_team_id(broker_id: int, vhost: str, queue: str) -> int | None:
    """Return the ID of the team that owns a queue now."""
    return _lookups[0](broker_id, vhost, queue)


def describe_changed_owner(job: Job) -> str:
    """Return why a job that was started with a team's grant must stop, or an empty string."""
    if not job.team_queues:
        return ""
    with check_caches_once():
        for vhost, queue, team_id in job.team_queues:
            if find_team_id(job.broker_id or 0, vhost, queue) != team_id:
                return f"The job was canceled, because the owner of {queue} changed."
    return ""
