"""Audited changes to dashboards.

Each change locks and reloads its dashboard, and refers to panels by ID, so concurrent changes don't overwrite each
other. All raise ActionRefusedError or Http404.
"""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace

from django.db import IntegrityError, transaction
from django.http import Http404

from brokers.alerts.files.rules_file import FileDifference
from brokers.core.units.plurals import pluralize
from dashboard.accounts.audit import ActionRefusedError, Actor, AuditedAction, act
from dashboard.charts.plots.chart_url import MOST_SERIES, MOST_TOPS, ChartUrl
from dashboard.dashboards.document import DashboardDocument
from dashboard.dashboards.files import describe_dashboard, plan_import
from dashboard.dashboards.models import MAX_PANELS, Dashboard, Panel, ProblemFilter
from dashboard.dashboards.queries import NOT_FOUND, DashboardPermissionError, Viewer, compute_revision


def create_dashboard(actor: Actor, name: str, panels: Iterable[Panel] = ()) -> Dashboard:
    """Create a private dashboard."""
    dashboard = Dashboard(name=name, owner_id=actor.rights.user_id)
    dashboard.set_panels(replace(panel, author_id=actor.rights.user_id) for panel in panels if not panel.is_empty)
    with _audit(actor, "dashboard.add", name) as (viewer, done):
        _save(dashboard)
        done.record_change(None, describe_dashboard(viewer, dashboard))
    return dashboard


def rename_dashboard(actor: Actor, dashboard: Dashboard, name: str) -> None:
    with _edit(actor, dashboard) as (_, current):
        current.name = name


def set_shared(actor: Actor, dashboard: Dashboard, *, shared: bool) -> None:
    with _edit(actor, dashboard, "dashboard.share" if shared else "dashboard.unshare") as (viewer, current):
        if shared:
            viewer.require_share()
        elif not viewer.owns(current):
            raise DashboardPermissionError("Only the owner can stop sharing a dashboard.")
        else:
            _protect_hidden_series(viewer, current, current.get_panels())
        current.shared = shared


def delete_dashboard(actor: Actor, dashboard: Dashboard) -> None:
    with _audit(actor, "dashboard.delete", dashboard.name) as (viewer, done):
        current = _lock(viewer, dashboard)
        _protect_hidden_series(viewer, current, current.get_panels())
        done.record_change(describe_dashboard(viewer, current), None)
        current.delete()


def add_panel(actor: Actor, dashboard: Dashboard, panel: Panel) -> None:
    with _edit(actor, dashboard) as (_, current):
        if len(current.stored_panels) >= MAX_PANELS:
            raise ActionRefusedError(f"A dashboard can have at most {MAX_PANELS} panels. Remove one first.")
        current.set_panels([*current.get_panels(), replace(panel, author_id=actor.rights.user_id)])


def rename_panel(actor: Actor, dashboard: Dashboard, panel_id: str, title: str) -> None:
    with _edit(actor, dashboard) as (viewer, current):
        _replace_panel(current, replace(_get_whole_panel(viewer, current, panel_id), title=title))


def set_panel_problems(actor: Actor, dashboard: Dashboard, panel_id: str, title: str, problems: ProblemFilter) -> None:
    with _edit(actor, dashboard) as (viewer, current):
        panel = _get_whole_panel(viewer, current, panel_id)
        if panel.problems is None:
            raise ActionRefusedError("This panel doesn’t list problems.")
        _replace_panel(current, replace(panel, title=title, problems=problems))


def set_panel_chart(actor: Actor, dashboard: Dashboard, panel_id: str, chart: ChartUrl, revision: str) -> None:
    """Replace the series that the actor can see, and keep the others. `revision` is what the edit started from."""
    with _edit(actor, dashboard) as (viewer, current):
        if (panel_id, revision) not in {(one.id, compute_revision(one)) for one in viewer.list_panels(current)}:
            raise ActionRefusedError("This panel was changed or removed while you were editing it.")
        panel = _get_whole_panel(viewer, current, panel_id)
        hidden = viewer.find_hidden(panel)
        # A list with hidden patterns is kept whole, in place of the part that the user saw.
        partial_tops = set(viewer.restrict(panel).tops) - set(panel.chart.tops)
        tops = [top for top in chart.tops if top not in partial_tops]
        merged = replace(chart, sources=(*chart.sources, *hidden.sources), tops=(*tops, *hidden.tops))
        if len(merged.sources) > MOST_SERIES or len(merged.tops) > MOST_TOPS:
            raise ActionRefusedError("Together with the series that you can’t see, this panel has too many series.")
        author_id = panel.author_id if hidden.tops else actor.rights.user_id
        _replace_panel(current, replace(panel, chart=merged, author_id=author_id, problems=None))


def move_panel(actor: Actor, dashboard: Dashboard, panel_id: str, position: int) -> None:
    """Move a panel to a zero-based position among the panels that the actor can see."""
    with _edit(actor, dashboard) as (viewer, current):
        panel = _get_whole_panel(viewer, current, panel_id)
        panels, visible = current.get_panels(), viewer.list_panels(current)
        index = [one.id for one in panels].index(visible[min(position, len(visible) - 1)].id)
        panels.remove(panel)
        panels.insert(index, panel)
        current.set_panels(panels)


def remove_panel(actor: Actor, dashboard: Dashboard, panel_id: str) -> None:
    with _edit(actor, dashboard) as (viewer, current):
        _protect_hidden_series(viewer, current, [_get_whole_panel(viewer, current, panel_id)])
        current.set_panels(panel for panel in current.get_panels() if panel.id != panel_id)


def apply_dashboards(
    actor: Actor, documents: Sequence[DashboardDocument], *, shared: bool, prune: bool = False, dry_run: bool = False
) -> FileDifference[DashboardDocument]:
    """Apply a file to the shared dashboards, or to the actor's private ones, in one transaction."""
    if dry_run:
        return plan_import(Viewer(actor.rights), documents, shared=shared, prune=prune).difference
    subject = f"{len(documents)} {pluralize('dashboard', len(documents))}"
    with _audit(actor, "dashboard.apply", subject, names=[one.name for one in documents]) as (viewer, done):
        plan = plan_import(viewer, documents, shared=shared, prune=prune, lock=True)
        for dashboard, panels in plan.to_save:
            before = describe_dashboard(viewer, dashboard) if dashboard.pk else None
            dashboard.set_panels(panels)
            _save(dashboard)
            done.record_change(before, describe_dashboard(viewer, dashboard), dashboard.name)
        for dashboard in plan.to_delete:
            done.record_change(describe_dashboard(viewer, dashboard), None, dashboard.name)
            dashboard.delete()
        diff = plan.difference
        done.detail = f"{len(diff.added)} added, {len(diff.changed)} changed, {len(plan.to_delete)} deleted."
    return diff


@contextmanager
def _audit(actor: Actor, action: str, subject: str, **intent: object) -> Iterator[tuple[Viewer, AuditedAction]]:
    with act(actor, action, needs=None, subject=subject, intent=intent) as done, transaction.atomic():
        yield Viewer(actor.rights), done


@contextmanager
def _edit(actor: Actor, dashboard: Dashboard, action: str = "dashboard.change") -> Iterator[tuple[Viewer, Dashboard]]:
    with _audit(actor, action, dashboard.name) as (viewer, done):
        current = _lock(viewer, dashboard)
        # Users can read their own audit entries, so an entry has only the series that its actor can see.
        before = describe_dashboard(viewer, current)
        yield viewer, current
        _save(current)
        done.record_change(before, describe_dashboard(viewer, current))


def _lock(viewer: Viewer, dashboard: Dashboard) -> Dashboard:
    viewer.require_edit(dashboard)
    current = Dashboard.objects.select_for_update().filter(pk=dashboard.pk).first()
    if current is None or not viewer.may_edit(current):
        raise Http404(NOT_FOUND)
    return current


def _save(dashboard: Dashboard) -> None:
    try:
        dashboard.save()
    except IntegrityError:
        start = "There is already a shared" if dashboard.shared else "You already have a private"
        raise ActionRefusedError(f"{start} dashboard named “{dashboard.name}”. Use another name.") from None


def _get_whole_panel(viewer: Viewer, dashboard: Dashboard, panel_id: str) -> Panel:
    """Return a visible panel, including its hidden series."""
    viewer.get_panel_or_404(dashboard, panel_id)
    return next(panel for panel in dashboard.get_panels() if panel.id == panel_id)


def _replace_panel(dashboard: Dashboard, panel: Panel) -> None:
    dashboard.set_panels(panel if one.id == panel.id else one for one in dashboard.get_panels())


def _protect_hidden_series(viewer: Viewer, dashboard: Dashboard, panels: Iterable[Panel]) -> None:
    if dashboard.shared and viewer.has_hidden_series(*panels):
        raise ActionRefusedError(
            "Other members would lose series that you can’t see. Ask an operator on all brokers to remove those first."
        )
