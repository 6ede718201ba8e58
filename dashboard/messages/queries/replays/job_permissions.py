"""Derives a job's permissions from what it does. Continuing a job requires the same permissions as starting it."""

from typing import NamedTuple

from brokers.jobs.models import Job
from brokers.messages.ledger.replay_job import load_target_broker
from brokers.messages.ledger.spec import Spec, parse_replay_spec
from brokers.registry.models import Broker
from dashboard.accounts.guards import PermissionTarget, describe_missing_permission
from dashboard.accounts.rights import ANY_QUEUE, Permission, QueueName, Rights


class Requirement(NamedTuple):
    permission: Permission
    place: PermissionTarget


def list_requirements(spec: Spec, broker: Broker | None, target_broker: Broker | None) -> list[Requirement]:
    """The target comes first, so that a refusal on the source never names a broker that the user can't see."""
    source = _locate(broker, spec.vhost, spec.queue)
    # Each message's route is checked against `target_teams`.
    target = _locate(target_broker, spec.target_vhost, ANY_QUEUE)
    places = [source] if (target.broker, target.vhost) == (source.broker, source.vhost) else [target, source]
    requirements = [Requirement(Permission.REPLAY, place) for place in places]
    if spec.deletes:
        requirements.append(Requirement(Permission.PURGE, source))
    return requirements


def describe_missing_job_permission(rights: Rights, job: Job) -> str:
    """Return why a user may not resume or change a job, or resolve its messages in doubt. Empty if they may."""
    spec = parse_replay_spec(job.params)
    # Resolving messages in doubt continues the job that left them.
    while spec.settles and (earlier := Job.objects.filter(pk=spec.settles.job_id).first()):
        spec = parse_replay_spec(earlier.params)
    target_broker = load_target_broker(job, spec)
    target = _locate(target_broker, spec.target_vhost, _find_possible_target(rights, target_broker, spec))
    requirements = [Requirement(Permission.REPLAY, target), *list_requirements(spec, job.broker, target_broker)]
    for permission, place in requirements:
        broker_id = place.broker.pk if place.broker else None
        if not rights.has_permission(permission, broker_id, place.vhost or None, place.queue):
            return describe_missing_permission(rights, permission, place.broker, place.vhost)
    return ""


def _find_possible_target(rights: Rights, broker: Broker | None, spec: Spec) -> QueueName:
    """Return None if another member started the job, and it can reach queues outside this member's teams."""
    own = rights.get_team_limit(Permission.REPLAY, broker.pk if broker else None, spec.target_vhost) or ()
    if spec.target is None or (spec.target_teams and set(spec.target_teams) <= set(own)):
        return ANY_QUEUE
    return spec.queue if spec.is_put_back else None


def _locate(broker: Broker | None, vhost: str, queue: QueueName) -> PermissionTarget:
    """The grants of a removed broker are gone, so it requires the permission on all brokers."""
    return PermissionTarget(broker, vhost if broker else "", queue)
