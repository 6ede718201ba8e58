"""Audited actions on permission trials. None of them changes the broker.

All raise RefusedError (403) and ActionRefusedError.
"""

from collections.abc import Iterator
from contextlib import contextmanager

from brokers.access.models import Plan, Trial
from brokers.access.plans.edits import EditError
from brokers.access.plans.plan_runner import PlanError
from brokers.access.records import RecordKind
from brokers.access.reviews.reading import ReviewError
from brokers.access.reviews.trials import create_plan_and_continue_trial, replace_plan_and_decision
from brokers.access.trials import lifecycle
from brokers.access.trials.allowing import create_plan_that_allows
from brokers.access.trials.results import read_trial_results
from brokers.rabbitmq.errors import BrokerError
from dashboard.access.actions.changes import summarize_plan_for_audit_log
from dashboard.accounts.audit import ActionRefusedError, Actor, AuditedAction, act
from dashboard.accounts.rights import Role


def start_trial(actor: Actor, plan: Plan) -> Trial:
    with _audit(actor, "access.trial_start", plan) as done:
        trial = lifecycle.start_trial(plan, actor.who)
        done.detail = f"Started trial {trial.pk}."
    return trial


def stop_trial(actor: Actor, trial: Trial) -> None:
    with _audit(actor, "access.trial_stop", trial.plan) as done:
        lifecycle.stop_trial(trial)
        done.detail = f"Stopped trial {trial.pk}."


def refresh_trial(actor: Actor, trial: Trial) -> None:
    """Plan a trial's changes again, from the broker's current state and the review's current decisions."""
    with _audit(actor, "access.trial_refresh", trial.plan) as done:
        if entry := trial.plan.review_entries.first():
            plan = create_plan_and_continue_trial(entry.review, actor.who)
        else:
            plan = lifecycle.refresh_trial_plan(trial, actor.who)
        done.detail = f"Trial {trial.pk} continues with plan {plan.pk}."


def allow_operation(actor: Actor, trial: Trial, key: str, *, with_configure: bool = False) -> Plan | None:
    """Allow a listed operation. Return the revised plan, or None if no change is left, which ends the trial."""
    with _audit(actor, "access.trial_allow", trial.plan) as done:
        refusal = next((one for one in read_trial_results(trial).refusals if one.key == key), None)
        if refusal is None:
            raise ActionRefusedError("The trial doesn’t list this operation. It may already be allowed.")
        old, use = refusal.step, refusal.use
        plan = create_plan_that_allows(trial, refusal, actor.who, with_configure=with_configure)
        with lifecycle.discard_on_error(plan):
            replace_plan_and_decision(trial, plan, refusal, actor.who)
        new = plan.steps.filter(kind=RecordKind.PERMISSIONS, user=old.user, vhost=old.vhost).first() if plan else None
        done.record_change(old.after, new.after if new else old.before)
        outcome = f"continues with plan {plan.pk}" if plan else "has ended"
        verb = "use and configure" if with_configure and refusal.may_need_configure else "use"
        done.detail = f"Allowed “{old.user}” to {verb} {use.kind} “{use.name}”. Trial {trial.pk} {outcome}."
    return plan


@contextmanager
def _audit(actor: Actor, action: str, plan: Plan) -> Iterator[AuditedAction]:
    subject, intent = f"plan {plan.pk}", summarize_plan_for_audit_log(plan)
    with act(actor, action, needs=Role.ADMINISTRATOR, broker=plan.broker, subject=subject, intent=intent) as done:
        try:
            yield done
        except BrokerError as error:
            raise ActionRefusedError(f"{error.detail} {error.remedy}".strip()) from error
        except EditError as error:
            raise ActionRefusedError(error.detail) from error
        except (PlanError, ReviewError) as error:
            raise ActionRefusedError(str(error)) from error
