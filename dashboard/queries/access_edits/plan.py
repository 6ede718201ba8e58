"""What the page of a plan shows."""

from __future__ import annotations

import datetime as dt
from dataclasses import dataclass
from typing import Final

from django.utils.safestring import SafeString

from brokers.access.models import Plan, PlanState, PlanStep, StepOutcome
from brokers.access.plans.drafts import Preview
from brokers.access.plans.plan_runner import current_state
from brokers.access.plans.plan_storage import preview_in, step_in
from brokers.access.records import RecordKind
from brokers.rabbitmq.permissions.findings import FindingSeverity
from dashboard.queries.access.words import with_code
from dashboard.queries.access_edits.words import ChangeText, counted, worded

MOST_ROWS: Final = 100
# Word, icon and tone of a plan's state.
_STATES: Final = {
    PlanState.PLANNED: ("Not applied", "idle", "idle"),
    PlanState.APPLYING: ("Applying", "running", "notice"),
    PlanState.APPLIED: ("Applied", "ok", "ok"),
    PlanState.STOPPED: ("Stopped", "stopped", "warning"),
}


@dataclass(frozen=True, slots=True)
class ChangeRow:
    """One change with what became of it."""

    worded: ChangeText
    step: PlanStep

    @property
    def failed(self) -> bool:
        """It could not be made."""
        return self.step.outcome == StepOutcome.FAILED


@dataclass(frozen=True, slots=True)
class PlanPage:
    """A plan for its page. `more` changes are not listed."""

    plan: Plan
    title: str
    state: PlanState
    state_words: tuple[str, str, str]
    preview: Preview
    rows: tuple[ChangeRow, ...]
    total: int
    done: int

    @property
    def more(self) -> int:
        """How many changes are not listed."""
        return self.total - len(self.rows)

    @property
    def made_at(self) -> dt.datetime:
        """When it was planned."""
        return dt.datetime.fromtimestamp(self.plan.made_ms / 1000, dt.UTC)

    @property
    def applied_at(self) -> dt.datetime | None:
        """When it was applied."""
        ms = self.plan.applied_ms
        return None if ms is None else dt.datetime.fromtimestamp(ms / 1000, dt.UTC)

    @property
    def applied_by(self) -> str:
        """Who applied it: several members if someone else resumed it."""
        rows = self.plan.steps.exclude(by_whom="").order_by("at_ms").values_list("by_whom", flat=True)
        return " and ".join(dict.fromkeys(rows)) or self.plan.applied_by

    @property
    def new_user(self) -> str:
        """A user that the plan made, who has no permissions yet; empty for none."""
        done = [row.step for row in self.rows if row.step.outcome == StepOutcome.DONE]
        names = [step.user for step in done if step.kind == RecordKind.USER and step.before is None]
        permitted = {step.user for step in done if step.kind == RecordKind.PERMISSIONS}
        return next((name for name in names if name not in permitted), "")

    @property
    def warnings(self) -> list[tuple[FindingSeverity, SafeString]]:
        """What to know before, each with how bad it is."""
        return [(warning.severity, with_code(warning.says)) for warning in self.preview.warnings]

    @property
    def solved(self) -> list[SafeString]:
        """Findings that go away."""
        return [with_code(says) for says in self.preview.solved]

    @property
    def left(self) -> int:
        """Changes that are not made."""
        return self.total - self.done

    @property
    def may_undo(self) -> bool:
        """Something was done, and nothing is at work."""
        return self.done > 0 and self.state in {PlanState.APPLIED, PlanState.STOPPED}


def plan_page(plan: Plan) -> PlanPage:
    """Return what a plan's page shows: failed changes first."""
    steps = plan.steps.all()
    failed = list(steps.filter(outcome=StepOutcome.FAILED).order_by("number")[:MOST_ROWS])
    rest = steps.exclude(outcome=StepOutcome.FAILED).order_by("number")[: MOST_ROWS - len(failed)]
    rows = tuple(_row(step) for step in (*failed, *rest))
    total, done = steps.count(), steps.filter(outcome=StepOutcome.DONE).count()
    state = current_state(plan)
    return PlanPage(plan, title_of(plan), state, _STATES[state], preview_in(plan), rows, total, done)


def title_of(plan: Plan) -> str:
    """Return a plan's name: its change where it has one, else how many."""
    requested = plan.steps.filter(follows=False)
    first = requested.order_by("number").first()
    what = counted(requested.count(), "change") if first is None or requested.count() > 1 else _row(first).worded.title
    return what if plan.undo_of is None else _undoing(plan.undo_of)


def _undoing(plan: Plan) -> str:
    """Return the title of a plan's undo. The undo of an undo is a redo."""
    word, first = "Undo", plan
    while first.undo_of is not None:
        word, first = "Redo" if word == "Undo" else "Undo", first.undo_of
    what = title_of(first)
    return f"{word}: {what[:1].lower()}{what[1:]}"


def _row(step: PlanStep) -> ChangeRow:
    return ChangeRow(worded(step_in(step).change, password=step.password), step)
