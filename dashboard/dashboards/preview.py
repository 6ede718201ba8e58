"""Describes what applying a dashboards file would change."""

from collections.abc import Iterator, Mapping

from brokers.alerts.files.rules_file import FileDifference
from dashboard.charts.plots.chart_metrics import get_chartable_metrics
from dashboard.dashboards.document import DashboardDocument, PanelDocument
from dashboard.dashboards.models import AREAS


def describe_changes(difference: FileDifference[DashboardDocument]) -> list[tuple[str, list[str]]]:
    """Return a heading for each new or changed dashboard, with a line for each affected panel."""
    return [
        *((f"{one.name} (new)", [f"Added: {_get_title(panel)}" for panel in one.panels]) for one in difference.added),
        *((one.name, list(_describe_panels(fields))) for one, fields in difference.changed),
    ]


def _describe_panels(fields: Mapping[str, tuple[object, object]]) -> Iterator[str]:
    """Match panels by content, and then by title. `fields` pairs them by position, which one insertion shifts."""
    before = [PanelDocument.model_validate(old) for old, _ in fields.values() if old]
    after = [PanelDocument.model_validate(new) for _, new in fields.values() if new]
    for panel in tuple(after):
        if panel in before:
            before.remove(panel)
            after.remove(panel)
    if not before and not after:
        yield "Changed: panel order"
    for panel in after:
        title = _get_title(panel)
        if old := next((one for one in before if _get_title(one) == title), None):
            before.remove(old)
            yield f"Changed: {title} ({', '.join(name for name, value in panel if value != getattr(old, name))})"
        else:
            yield f"Added: {title}"
    yield from (f"Removed: {_get_title(panel)}" for panel in before)


def _get_title(panel: PanelDocument) -> str:
    if panel.problems:
        return panel.title or AREAS[panel.problems]
    metrics = dict.fromkeys(get_chartable_metrics(one.kind)[one.metric].word for one in panel.series)
    names = dict.fromkeys(
        name for one in panel.series if (name := one.name or one.selection.summarize(f"{one.kind}s") or one.team)
    )
    return panel.title or " · ".join(", ".join(part) for part in (metrics, names) if part)
