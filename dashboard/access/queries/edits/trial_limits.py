"""Describes what a trial can't see."""

from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple

from brokers.access.models import Trial
from brokers.access.plans.in_use import is_permission_revoked
from brokers.access.records import RecordKind
from brokers.access.trials.results import TrialResults
from brokers.access.usage.coverage import read_coverage
from brokers.access.usage.evidence import read_activity_per_user_and_vhost
from brokers.access.usage.models import Observation
from brokers.access.usage.operations import UsageOperation, UsageSource
from brokers.core import clock
from brokers.core.text import formats
from brokers.core.text.wording import format_truncated_list
from brokers.rabbitmq.libraries.generated_names import vary_generated_name
from brokers.rabbitmq.versions import parse_version_or_newest


class TrialLimit(NamedTuple):
    """Something that a trial can't see. A gap is specific to this trial."""

    code: str
    text: str
    is_gap: bool = True


_NAMED: Final = 5
_ALWAYS: Final = {
    "not_run": "Code that didn’t run during the trial: error paths, retries, rare jobs and a running client’s startup.",
    "unreported": "Redeclares of existing objects, passive declares and purges. RabbitMQ doesn’t report them.",
}
_SOURCES: Final = {
    UsageSource.EVENTS: ("Declarations, bindings and short connections", "the event listener"),
    UsageSource.CHANNELS: ("Publishes and basic.get", "channel metrics collection"),
}
# By the code of a user's blind spot.
_OF_USERS: Final = {
    "protocol": "Most operations of {} over protocols other than AMQP 0-9-1.",
    "short_channels": "Some publishes and basic.get calls of {}, on channels that closed before Warren sampled them.",
    "unknown_exchanges": "Publishes of {} on channels that are older than the listener. Restart the clients.",
    "unknown_queues": "basic.get calls of {} on channels that are older than the listener. Restart the clients.",
    "unknown_consumers": "Consumers of {} that the monitoring user can’t list.",
    "overflow": "Some operations of {}, beyond the number that Warren stores for one user.",
}


def list_trial_limits(trial: Trial, results: TrialResults) -> list[TrialLimit]:
    limits = [*_iter_source_gaps(trial), *_iter_user_gaps(trial, results), *_iter_plan_gaps(trial, results)]
    limits += _iter_unconfirmed_needs(trial, results)
    if parse_version_or_newest(trial.rabbitmq) < (3, 12):
        limits.append(TrialLimit("rebinding", "Redeclares of existing bindings. RabbitMQ reports them from 3.12 on."))
    return [*limits, *(TrialLimit(code, text, is_gap=False) for code, text in _ALWAYS.items())]


def _iter_source_gaps(trial: Trial) -> Iterator[TrialLimit]:
    now_ms = clock.now_ms()
    coverage = read_coverage(trial.plan.broker_id, trial.started_ms, now_ms)
    for source, (missed, name) in _SOURCES.items():
        if not coverage[source].active:
            yield TrialLimit(f"{source}_off", f"{missed}, because {name} isn’t running.")
        elif (gap_ms := now_ms - trial.started_ms - coverage[source].covered_ms) > 0:
            duration = formats.format_duration(gap_ms / 1000)
            yield TrialLimit(f"{source}_gap", f"{missed} for {duration}, while {name} wasn’t running.")


def _iter_user_gaps(trial: Trial, results: TrialResults) -> Iterator[TrialLimit]:
    if idle := results.idle_users:
        yield TrialLimit("idle", f"No operations were observed for {_format_names(idle)}.")
    sign_ins = Observation.objects.filter(
        broker_id=trial.plan.broker_id, operation=UsageOperation.SIGN_IN, last_ms__gte=trial.started_ms
    )
    restarted = set(sign_ins.values_list("user", "vhost"))
    active = (step for step, usage in results.activity if step.after and (usage.uses or usage.clients))
    if users := [step.user for step in active if (step.user, step.vhost) not in restarted]:
        text = f"The startup of {_format_names(users)}: no client has restarted since the trial began."
        yield TrialLimit("not_restarted", text)
    for code, text in _OF_USERS.items():
        if users := [step.user for step, usage in results.activity if any(s.code == code for s in usage.blind_spots)]:
            yield TrialLimit(code, text.format(_format_names(users)))


def _iter_plan_gaps(trial: Trial, results: TrialResults) -> Iterator[TrialLimit]:
    engine = trial.engine
    if names := [
        use.name
        for step, usage in results.activity
        if step.before and step.after
        for use in usage.uses
        if not use.name.startswith("amq.")
        and is_permission_revoked(step.before, step.after, "configure", use.name, engine)
    ]:
        text = f"Whether clients redeclare {_format_names(names)}, which they use and could no longer configure."
        yield TrialLimit("redeclare", text)
    kinds = set(trial.plan.steps.filter(follows=False).values_list("kind", flat=True))
    if RecordKind.TOPIC_PERMISSIONS in kinds:
        yield TrialLimit("topics", "Routing keys, so this plan’s topic permissions aren’t checked.")
    if kinds - {RecordKind.PERMISSIONS, RecordKind.TOPIC_PERMISSIONS}:
        yield TrialLimit("other_changes", "Use of the management API, and the effect of tags, passwords and limits.")


def _iter_unconfirmed_needs(trial: Trial, results: TrialResults) -> Iterator[TrialLimit]:
    """Report what the plan denies and the clients are known to need, although the trial has no record of it."""
    steps, engine = {(step.user, step.vhost): step for step, _ in results.activity}, trial.engine
    usages = read_activity_per_user_and_vhost(trial.plan.broker, steps, trial.started_ms, with_startup=True)
    earlier, generated = [], []
    for key, step in steps.items():
        if not (step.before and step.after):
            continue
        for use in usages[key].uses:
            if is_permission_revoked(step.before, step.after, use.permission, use.name, engine):
                if use.last_ms < trial.started_ms:
                    earlier.append(use.name)
            elif use.pattern and is_permission_revoked(
                step.before, step.after, use.permission, vary_generated_name(use.name), engine
            ):
                generated.append(use.name)
    if earlier:
        text = f"Whether clients still declare or bind {_format_names(earlier)} at startup. The plan would refuse that."
        yield TrialLimit("earlier_startup", text)
    if generated:
        text = (
            f"Other names like {_format_names(generated)}, which the plan would refuse. Warren stores only the latest."
        )
        yield TrialLimit("generated", text)


def _format_names(names: Iterable[str]) -> str:
    unique = sorted(set(names))
    return format_truncated_list([f"“{formats.isolate_bidi_text(name)}”" for name in unique[:_NAMED]], len(unique))
