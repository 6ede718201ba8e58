"""Builds the page that shows a planned set of permission changes."""

import datetime as dt
from dataclasses import dataclass
from typing import Final

from django.db.models import Exists, OuterRef
from django.utils.safestring import SafeString

from brokers.access.history import get_record_key
from brokers.access.models import Plan, PlanState, PlanStep, StepOutcome
from brokers.access.plans.drafts import PlanPreview
from brokers.access.plans.plan_runner import get_plan_state
from brokers.access.plans.plan_storage import load_plan_preview, load_planned_change
from brokers.access.records import Key, RecordKind
from brokers.core.severity import Severity
from brokers.core.units.plurals import format_count_with_noun
from dashboard.access.queries.markup import render_quoted_text_as_code
from dashboard.common.permission_changes import ChangeDescription, describe_change

MOST_ROWS: Final = 100
# The label, icon and color of each plan state.
_STATES: Final = {
    PlanState.PLANNED: ("Not applied", "idle", "idle"),
    PlanState.APPLYING: ("Applying", "running", "notice"),
    PlanState.APPLIED: ("Applied", "ok", "ok"),
    PlanState.STOPPED: ("Stopped", "stopped", "warning"),
}


@dataclass(frozen=True, slots=True)
class ChangeRow:
    worded: ChangeDescription
    step: PlanStep

    @property
    def failed(self) -> bool:
        return self.step.outcome == StepOutcome.FAILED


@dataclass(frozen=True, slots=True)
class PlanPage:
    plan: Plan
    title: str
    state: PlanState
    state_words: tuple[str, str, str]
    preview: PlanPreview
    rows: tuple[ChangeRow, ...]
    total: int
    done: int
    is_undone: bool

    @property
    def omitted_count(self) -> int:
        return self.total - len(self.rows)

    @property
    def created_at(self) -> dt.datetime:
        return dt.datetime.fromtimestamp(self.plan.made_ms / 1000, dt.UTC)

    @property
    def applied_at(self) -> dt.datetime | None:
        ms = self.plan.applied_ms
        return None if ms is None else dt.datetime.fromtimestamp(ms / 1000, dt.UTC)

    @property
    def applied_by(self) -> str:
        """The names of the members who applied the plan. There can be several if one member resumed it for another."""
        rows = self.plan.steps.exclude(by_whom="").order_by("at_ms").values_list("by_whom", flat=True)
        return " and ".join(dict.fromkeys(rows)) or self.plan.applied_by

    @property
    def user_without_access(self) -> str:
        """The name of a user that the plan created but gave no permissions, or "" if there is no such user."""
        done = [row.step for row in self.rows if row.step.outcome == StepOutcome.DONE]
        names = [step.user for step in done if step.kind == RecordKind.USER and step.before is None]
        permitted = {step.user for step in done if step.kind == RecordKind.PERMISSIONS}
        return next((name for name in names if name not in permitted and not self.is_undone), "")

    @property
    def warnings(self) -> list[tuple[Severity, SafeString]]:
        return [(warning.severity, render_quoted_text_as_code(warning.says)) for warning in self.preview.warnings]

    @property
    def resolved_findings(self) -> list[SafeString]:
        return [render_quoted_text_as_code(says) for says in self.preview.solved]

    @property
    def unapplied_change_count(self) -> int:
        return self.total - self.done

    @property
    def can_be_undone(self) -> bool:
        """Whether the plan has stopped running, and has applied a change that wasn't undone."""
        return self.done > 0 and not self.is_undone and self.state in {PlanState.APPLIED, PlanState.STOPPED}


def build_plan_page(plan: Plan) -> PlanPage:
    """Return the data for a plan's page, with failed changes first."""
    steps = plan.steps.all()
    failed = list(steps.filter(outcome=StepOutcome.FAILED).order_by("number")[:MOST_ROWS])
    rest = steps.exclude(outcome=StepOutcome.FAILED).order_by("number")[: MOST_ROWS - len(failed)]
    rows = tuple(_build_change_row(step) for step in (*failed, *rest))
    total, done = steps.count(), steps.filter(outcome=StepOutcome.DONE).count()
    state = get_plan_state(plan)
    undone = _find_undone_keys(plan)
    is_undone = bool(undone) and not _find_applied_keys(plan) - undone
    words = ("Undone" if is_undone else "Partly undone", "idle", "idle") if undone else _STATES[state]
    return PlanPage(plan, format_plan_title(plan), state, words, load_plan_preview(plan), rows, total, done, is_undone)


def _find_applied_keys(plan: Plan) -> set[Key]:
    return set(map(get_record_key, plan.steps.filter(outcome=StepOutcome.DONE).only(*Key._fields, "plan")))


def _find_undone_keys(plan: Plan) -> set[Key]:
    """Return the records that undo plans have restored, unless those plans were undone in turn."""
    undos = plan.undos.exclude(applied_ms=None)
    return {key for undo in undos for key in _find_applied_keys(undo) - _find_undone_keys(undo)}


def format_plan_title(plan: Plan) -> str:
    """Return a description of a plan's only change, or the number of changes.

    An undo plan is named after the original changes that it reverses, which may be only some of them.
    """
    word, original = "", plan
    while original.undo_of is not None:
        word, original = "Redo" if word == "Undo" else "Undo", original.undo_of
    requested = original.steps.filter(follows=False)
    if word and requested.count() > 1:
        requested = requested.filter(Exists(plan.steps.filter(**{name: OuterRef(name) for name in Key._fields})))
    count = requested.count()
    what = _build_change_row(requested.get()).worded.title if count == 1 else format_count_with_noun(count, "change")
    return f"{word}: {what[:1].lower()}{what[1:]}" if word else what


def _build_change_row(step: PlanStep) -> ChangeRow:
    return ChangeRow(describe_change(load_planned_change(step).change, password=step.password), step)
