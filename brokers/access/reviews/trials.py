"""Keeps a review's decisions and the plan of its trial in step."""

from brokers.access.models import Plan, Trial
from brokers.access.reviews.decisions import MAX_COMMENT, create_plan_from_decisions
from brokers.access.reviews.lifecycle import find_running_trial, lock_open_review
from brokers.access.reviews.models import Decision, Entry, Review
from brokers.access.trials.lifecycle import replace_trial_plan
from brokers.access.trials.results import TrialRefusal
from brokers.core import clock


def create_plan_and_continue_trial(review: Review, member: str) -> Plan:
    """Plan the review's unapplied decisions. A running trial continues with the new plan."""
    trial = find_running_trial(review)
    plan = create_plan_from_decisions(review, member)
    # Planning has marked the trial's plan as outdated, so load it again.
    if trial and (trial := Trial.objects.filter(pk=trial.pk).first()):
        replace_trial_plan(trial, plan)
    return plan


def replace_plan_and_decision(trial: Trial, plan: Plan | None, refusal: TrialRefusal, member: str) -> None:
    """Continue a trial with a plan that allows an operation, and update the decision behind the change, if any."""
    entries = Entry.objects.filter(plan=trial.plan_id)
    entry = entries.filter(user=refusal.step.user, vhost=refusal.step.vhost).first()
    if entry is None:
        replace_trial_plan(trial, plan)
        return
    with lock_open_review(entry.review):
        entries.update(plan=plan)
        replace_trial_plan(trial, plan)
        step = plan.steps.filter(user=entry.user, vhost=entry.vhost).first() if plan else None
        after = (step.after if step else None) or {}
        entry.patterns = {name: text for name, text in after.items() if text != entry.snapshot.permissions[name]}
        entry.decision, entry.plan = (Decision.NARROW, plan) if step else (Decision.KEEP, None)
        note = f"Trial {trial.pk} observed use of {refusal.use.kind} “{refusal.use.name}”."
        if note not in entry.comment:
            entry.comment = f"{entry.comment} {note}".strip()[:MAX_COMMENT]
        entry.decided_by, entry.decided_ms = member[:150], clock.now_ms()
        entry.version += 1
        entry.save()
