"""Builds the WebSocket frames for live page updates."""

import datetime as dt
from bisect import bisect_left
from collections.abc import Hashable
from typing import Any

import msgspec
import numpy as np
from django.utils import timezone
from numpy.typing import NDArray

from dashboard.core.cell_markup import render_cell
from dashboard.core.cells import Cell, ChartPoints, View, to_json_values

Frame = dict[str, Any]


class ChartFrame(msgspec.Struct, frozen=True, omit_defaults=True):
    """A chart update that is sent over the WebSocket.

    If `full` is true, the update replaces the whole chart. Otherwise, it replaces only the points from `times[0]`
    onward. The browser keeps the earlier points back to the time `start`.
    """

    times: list[int]
    values: dict[str, list[float | None]]
    start: int = 0
    full: bool = False


def build_full_state_frame(sub: str, seq: int, view: View, now_ms: int) -> Frame:
    """Return a WebSocket frame with all of a subscription's data. `now_ms` is the server time."""
    frame: Frame = {"op": "state", "sub": sub, "seq": seq, "now_ms": now_ms, "at_ms": view.at_ms, "cells": view.cells}
    if view.order is not None:
        frame["order"] = view.order
    if view.charts:
        frame["charts"] = {key: _build_full_chart_frame(points) for key, points in view.charts.items()}
    if view.shape:
        frame["shape"] = view.shape
    return frame


def build_incremental_frame(sub: str, seq: int, before: View, after: View, now_ms: int) -> Frame | None:
    """Return a frame with the changes between two views, or None if there are none. `gone` lists removed keys."""
    if before is after:
        return None
    frame: Frame = {}
    cells = {
        key: cell for key, cell in after.cells.items() if (old := before.cells.get(key)) is not cell and old != cell
    }
    if cells:
        frame["cells"] = cells
    gone = [key for key in before.cells if key not in after.cells]
    if gone:
        frame["gone"] = gone
    if after.order != before.order:
        frame["order"] = after.order
    charts = _diff_charts(before.charts, after.charts)
    if charts:
        frame["charts"] = charts
    if after.shape != before.shape:
        frame["shape"] = after.shape
    if after.at_ms != before.at_ms:
        frame["at_ms"] = after.at_ms
    if not frame:
        return None
    return {"op": "change", "sub": sub, "seq": seq, "now_ms": now_ms, **frame}


def render_frame_values_as_html(frame: Frame, zone: dt.tzinfo) -> Frame:
    """Return a copy of a WebSocket frame with its values rendered as HTML in the given time zone."""
    cells: dict[str, Cell | None] = {**dict.fromkeys(frame.get("gone", ())), **frame.get("cells", {})}
    if not cells:
        return frame
    with timezone.override(zone):
        elements = {key: render_cell(key, cell) for key, cell in cells.items()}
    return {**frame, "cells": elements}


def build_full_or_incremental_frame(sub: str, seq: int, before: View | None, after: View, now_ms: int) -> Frame | None:
    """Return a frame with the changes since `before`, or None if there are none. Without `before`, it has all data."""
    if before is None:
        return build_full_state_frame(sub, seq, after, now_ms)
    return build_incremental_frame(sub, seq, before, after, now_ms)


class FrameCache:
    """Caches WebSocket frames, so that an update sent to many sockets is encoded only once.

    Sockets share a frame only if their users have the same permissions.
    """

    def __init__(self) -> None:
        # An entry keeps its views alive, so that no other view can get their IDs.
        self._frames: dict[Hashable, tuple[Frame | None, View | None, View]] = {}
        self._with_numbers: dict[Hashable, tuple[View, View, View]] = {}

    def get_encoded_frame(
        self, sub: str, seq: int, before: View | None, after: View, now_ms: int, *, markup_zone: dt.tzinfo | None
    ) -> Frame | None:
        """Return a WebSocket frame with the changes from `before` to `after`, or None if there are none.

        The frame's fields are already encoded as JSON. If `markup_zone` is given, the changed values are rendered as
        HTML, with times shown in that time zone.
        """
        key = id(before), id(after), markup_zone
        if key not in self._frames:
            frame = build_full_or_incremental_frame(sub, seq, before, after, now_ms)
            if frame is not None:
                fields = frame if markup_zone is None else render_frame_values_as_html(frame, markup_zone)
                frame = {name: msgspec.Raw(msgspec.json.encode(value)) for name, value in fields.items()}
            self._frames[key] = frame, before, after
        frame = self._frames[key][0]
        return frame and frame | {"sub": sub, "seq": seq, "now_ms": now_ms}

    def apply_numbers(self, sent: View, numbers: View) -> View:
        """Return `sent` with newer numbers. Sockets that share both views share the result, and so its frames."""
        key = id(sent), id(numbers)
        if key not in self._with_numbers:
            cells = {name: numbers.cells.get(name, cell) for name, cell in sent.cells.items()}
            self._with_numbers[key] = msgspec.structs.replace(sent, cells=cells, at_ms=numbers.at_ms), sent, numbers
        return self._with_numbers[key][0]

    def clear(self) -> None:
        self._frames.clear()
        self._with_numbers.clear()


def build_keepalive_frame(sub: str, seq: int, now_ms: int) -> Frame:
    """Return a WebSocket frame without changes, which confirms that the subscription's data is current."""
    return {"op": "change", "sub": sub, "seq": seq, "now_ms": now_ms}


def build_error_frame(sub: str | None, detail: str) -> Frame:
    """Return a WebSocket frame with an error message. If `sub` names a subscription, the frame also ends it."""
    return {"op": "refused", "sub": sub, "sentence": detail} if sub else {"op": "refused", "sentence": detail}


def _build_full_chart_frame(points: ChartPoints) -> ChartFrame:
    times = points.times
    return ChartFrame(times, points.values, times[0] if times else 0, full=True)


def _diff_charts(before: dict[str, ChartPoints], after: dict[str, ChartPoints]) -> dict[str, ChartFrame]:
    changes: dict[str, ChartFrame] = {}
    for key, points in after.items():
        previous = before.get(key)
        if previous is None:
            changes[key] = _build_full_chart_frame(points)
        elif change := _diff_chart_points(previous, points):
            changes[key] = change
    for key in before:
        if key not in after:
            changes[key] = _build_full_chart_frame(ChartPoints([], {}))
    return changes


def _diff_chart_points(before: ChartPoints, after: ChartPoints) -> ChartFrame | None:
    """Return the update from `before` to `after`, if they differ. If possible, it omits unchanged leading points."""
    old, new = before.times_ms, after.times_ms
    if before.columns.keys() != after.columns.keys():
        return _build_full_chart_frame(after)
    skip = bisect_left(old.data, int(new[0])) if len(new) else 0
    same = _get_common_prefix_length(old, new, skip, min(len(old) - skip, len(new)))
    for name, column in after.columns.items():
        same = _get_common_prefix_length(before.columns[name], column, skip, same)
    if same == len(old) == len(new):
        return None
    if same == 0 or (skip + same < len(old) and (same == len(new) or old[skip + same] < new[same])):
        # A partial update would leave obsolete points in the browser.
        return _build_full_chart_frame(after)
    values = {name: to_json_values(column[same:]) for name, column in after.columns.items()}
    return ChartFrame(new[same:].tolist(), values, int(new[0]))


def _get_common_prefix_length(before: NDArray[Any], after: NDArray[Any], skip: int, max_length: int) -> int:
    """Return the length of the common prefix of `before[skip:]` and `after`. The result is capped at `max_length`."""
    # Usually, nothing or only the last point has changed.
    old, new = before[skip : skip + max_length], after[:max_length]
    if old.tobytes() == new.tobytes():
        return max_length
    if old[:-1].tobytes() == new[:-1].tobytes():
        return max_length - 1
    changed = np.flatnonzero((old != new) & ~(np.isnan(old) & np.isnan(new)))
    return int(changed[0]) if len(changed) else max_length
