"""Lets a page load its chart markers in a second request, because reading the timeline is slow.

Live updates carry the markers' version, and static/js/charts/marks.js fetches the markers again when it changes.
"""

from dashboard.core.cells import Cell, Cells, hash_static_content
from dashboard.timeline.queries import Event


def build_marker_version_cells(markers: tuple[Event, ...]) -> Cells:
    return {"page.markers": Cell(text=hash_static_content(markers))}


def serialize_markers(markers: tuple[Event, ...]) -> dict[str, object]:
    return {"version": hash_static_content(markers), "markers": [event.chart_marker for event in markers]}
