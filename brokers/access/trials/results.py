"""Finds the observed operations that a trial's plan would have refused. Reads only stored data."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from brokers.access.models import MAY_REDUCE_ACCESS, PlanStep, Trial
from brokers.access.plans.in_use import is_permission_revoked
from brokers.access.records import RecordKind
from brokers.access.usage.evidence import RecordedOperation, Usage, read_activity_per_user_and_vhost
from brokers.access.usage.models import Observation
from brokers.access.usage.operations import UsageOperation
from brokers.access.usage.store import compute_digest
from brokers.rabbitmq.permissions.expression import Engine


@dataclass(frozen=True, slots=True)
class TrialRefusal:
    """An operation that would have been refused.

    RabbitMQ identifies the client only for publishes and basic.get. Otherwise, `clients` lists all that were connected.
    """

    step: PlanStep
    use: RecordedOperation
    clients: Sequence[str]
    # Whether the plan also refuses a redeclaration of the object, which RabbitMQ wouldn't have reported.
    may_need_configure: bool = False

    @property
    def key(self) -> str:
        """Identifies the operation, also after the plan is revised."""
        return compute_digest(_identify(self.step, self.use))


@dataclass(frozen=True, slots=True)
class TrialResults:
    """Each permission change with its user's activity during the trial, and the refusals among that activity."""

    activity: Sequence[tuple[PlanStep, Usage]]
    refusals: Sequence[TrialRefusal]

    @property
    def observed_count(self) -> int:
        """The number of distinct operations that were checked."""
        return sum(1 for step, usage in self.activity for _ in _iter_operations(step, usage))

    @property
    def idle_users(self) -> list[str]:
        """The users for which there was nothing to check."""
        return sorted({step.user for step, usage in self.activity if not any(_iter_operations(step, usage))})


def read_trial_results(trial: Trial) -> TrialResults:
    steps = list(trial.plan.steps.filter(MAY_REDUCE_ACCESS, kind=RecordKind.PERMISSIONS).order_by("number"))
    pairs = [(step.user, step.vhost) for step in steps]
    usages = read_activity_per_user_and_vhost(trial.plan.broker, pairs, trial.started_ms)
    activity = [(step, usages[step.user, step.vhost]) for step in steps]
    known, engine = _load_clients_by_operation(trial), trial.engine
    refusals: list[TrialRefusal] = []
    for step, usage in activity:
        connected = {client.name or f"{client.library or 'Client'} at {client.host}" for client in usage.clients}
        refusals += (
            TrialRefusal(
                step, use, sorted(known.get(_identify(step, use), connected)), _may_need_configure(step, use, engine)
            )
            for use in _iter_operations(step, usage)
            if _would_refuse(step, use, engine)
        )
    return TrialResults(activity, refusals)


def _iter_operations(step: PlanStep, usage: Usage) -> Iterator[RecordedOperation]:
    if step.after is None and usage.clients:
        first_ms, last_ms = min(one.first_ms for one in usage.clients), max(one.last_ms for one in usage.clients)
        yield RecordedOperation(UsageOperation.CONNECT, "", "vhost", step.vhost, "", first_ms, last_ms)
    yield from usage.uses


def _would_refuse(step: PlanStep, use: RecordedOperation, engine: Engine) -> bool:
    return step.after is None or is_permission_revoked(step.before or {}, step.after, use.permission, use.name, engine)


def _may_need_configure(step: PlanStep, use: RecordedOperation, engine: Engine) -> bool:
    if step.after is None or use.permission == "configure" or use.name.startswith("amq."):
        return False
    return is_permission_revoked(step.before or {}, step.after, "configure", use.name, engine)


def _identify(step: PlanStep, use: RecordedOperation) -> tuple[str, ...]:
    return step.user, step.vhost, use.operation, use.kind, use.pattern or use.name


def _load_clients_by_operation(trial: Trial) -> dict[tuple[str, ...], set[str]]:
    rows = Observation.objects.filter(
        broker_id=trial.plan.broker_id,
        operation__in=[UsageOperation.PUBLISH, UsageOperation.GET],
        last_ms__gte=trial.started_ms,
        user__in=trial.plan.steps.values("user"),
    )
    clients = defaultdict[tuple[str, ...], set[str]](set)
    for row in rows.exclude(client=""):
        clients[row.user, row.vhost, row.operation, row.kind, row.pattern or row.name].add(row.client)
    return clients
