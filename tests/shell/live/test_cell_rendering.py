"""Tests that cells render identically on the server and from live frames, with their text escaped."""

import datetime as dt
import time
import zoneinfo
from collections.abc import Callable
from itertools import pairwise

import pytest
from django.template import Context, Template
from django.utils import timezone
from hypothesis import given, settings
from hypothesis import strategies as st
from playwright.sync_api import Page

from brokers.core.text import formats
from dashboard.common.metrics.tags import live
from dashboard.core.cell_markup import TONES
from dashboard.core.cells import Cell, Cells, SparklinePaths
from dashboard.core.sparkline import render_sparkline
from dashboard.shell.live import frames
from tests.shell.live.client import ClientView
from tests.shell.live.test_frames import round_trip_json, views
from tests.support.cases import all_cases

NASTY = "<script>alert(1)</script>\"'&amp;\u202e🐇"
NOW_MS = time.time_ns() // 1_000_000
# Each is at least half an hour from the next change of its text: long ago, mid-hour and in the future.
AGES_MS = (NOW_MS - 400 * 86_400_000 - 40_000_000, NOW_MS - 13 * 3_600_000 - 1_800_000, NOW_MS + 3_600_000)

KINDS: dict[str, Cell] = {
    "text": Cell(text="32,949"),
    "nasty": Cell(text=NASTY, exact=NASTY),
    "empty": Cell(),
    "zero": Cell(text="0", zero=True),
    "unit": Cell(text="846", unit="/s", exact="846.31/s"),
    "zero unit": Cell(text="0", unit="/s", zero=True),
    "unknown": Cell(text="—", unknown=f"{NASTY} does not report it."),
    "unknown of a share": Cell(unknown="No.", share=0.5, state="ok", zero=True),
    "share": Cell(text="61%", share=0.61),
    "share of nothing": Cell(text="0%", share=0),
    "share too large": Cell(text="140%", share=1.4, state="critical", exact="7 of 5"),
    "half a per cent": Cell(text="0.5%", share=0.005, state="warning"),
    "hidden": Cell(text="not now", hidden=True),
    "state made up": Cell(text="Odd", state="constructor"),
    "read before": Cell(text="42", unit="/s", read_ms=NOW_MS - 40_000),
    "read before, exact": Cell(text="2.2 KiB", exact="2,253 B", read_ms=1),
    "since": Cell(since_ms=AGES_MS[0]),
    "since, stale": Cell(since_ms=AGES_MS[1], state="stale"),
    "since, told": Cell(since_ms=AGES_MS[2], exact="Since the restart."),
    **{f"state {name}": Cell(text="A word", state=name) for name in TONES},
}
SPARKS: dict[str, Cell] = {
    "full": Cell(spark=render_sparkline([1, 2, None, 4], second=[2, 1, 1, 0])),
    "short": Cell(spark=render_sparkline([0, 0])),
    "nothing": Cell(spark=SparklinePaths()),
    "hidden": Cell(spark=render_sparkline([3, 4]), hidden=True),
}

# Applies each cell to one element in turn and returns the resulting HTML.
IN_TURN = """async ({start, cells}) => {
  const { show, setClock } = await import('/static/js/shell/live/cells.js');
  setClock(Date.now());
  const holder = document.createElement('div');
  holder.innerHTML = start;
  const element = holder.firstElementChild;
  return cells.map((cell) => {
    show([element], new Map([[element.dataset.live, cell]]));
    return holder.innerHTML;
  });
}"""
# Normalizes HTML by sorting attributes and classes.
NORMALISED = """(texts) => texts.map((text) => {
  const holder = document.createElement('div');
  holder.innerHTML = text;
  for (const element of holder.querySelectorAll('*')) {
    const attributes = [...element.attributes].map(({ name, value }) => [
      name, name === 'class' ? value.split(/ +/).sort().join(' ') : value,
    ]).sort();
    for (const [name] of attributes) element.removeAttribute(name);
    for (const [name, value] of attributes) element.setAttribute(name, value);
  }
  return holder.innerHTML;
})"""


def render_cell(cells: Cells, key: str) -> str:
    with timezone.override(zoneinfo.ZoneInfo("Asia/Tokyo")):
        return str(live(cells, key))


@pytest.mark.slow
@pytest.mark.browser
@pytest.mark.parametrize(("kinds", "key"), [(KINDS, "q.1.2.ready"), (SPARKS, "b.1.flow.spark")])
def test_live_update_matches_server_rendering(kinds: dict[str, Cell], key: str, bare_page: Callable[..., Page]) -> None:
    page = bare_page("", script="shell/live/cells.js")
    names = list(kinds)
    by_server = {name: render_cell({key: kinds[name]}, key) for name in names}
    # Each kind after each other kind.
    walk = [name for one in names for other in names for name in (one, other)]
    by_client = page.evaluate(IN_TURN, {"start": by_server[names[0]], "cells": [by_server[name] for name in walk]})
    normal = dict(zip(names, page.evaluate(NORMALISED, [by_server[name] for name in names]), strict=True))
    for before, name, found in zip(["", *walk], walk, page.evaluate(NORMALISED, by_client), strict=False):
        assert found == normal[name], f"{name} after {before}"


@pytest.mark.browser
def test_javascript_formats_durations_like_the_server(bare_page: Callable[..., Page]) -> None:
    page = bare_page("", script="shell/live/cells.js")
    spans = [0, 1, 59, 60, 61, 600, 3599, 3600, 3660, 35_999, 36_000, 172_799, 172_800, 40_000_000, 900_000_000]
    told = page.evaluate(
        "async (spans) => spans.map((await import('/static/js/core/duration.js')).duration)",
        spans,
    )
    assert told == [formats.format_duration(span) for span in spans]


@pytest.mark.slow
@pytest.mark.browser
def test_javascript_and_python_clients_apply_updates_identically(bare_page: Callable[..., Page]) -> None:
    walks: list[list[dict[str, object]]] = []

    @settings(max_examples=60, deadline=None)
    @given(st.lists(views, min_size=2, max_size=5))
    def collect(coming: list[object]) -> None:
        walk = [frames.build_full_state_frame("page", 1, coming[0], 0)]  # type: ignore[arg-type]
        for before, after in pairwise(coming):
            frame = frames.build_incremental_frame("page", 2, before, after, 0)  # type: ignore[arg-type]
            walk += [frame] if frame else []
        walks.append([round_trip_json(frames.render_frame_values_as_html(frame, dt.UTC)) for frame in walk])

    collect()
    found = bare_page("", script="shell/live/frames.js").evaluate(
        """async (walks) => {
          const { emptyView, applied } = await import('/static/js/shell/live/frames.js');
          return walks.map((walk) => {
            const view = walk.reduce(applied, emptyView());
            return { ...view, cells: Object.fromEntries(view.cells), charts: Object.fromEntries(view.charts) };
          });
        }""",
        walks,
    )
    for walk, view in zip(walks, found, strict=True):
        shown = ClientView()
        for frame in walk:
            shown = shown.after(frame)
        assert view == {
            "cells": shown.cells,
            "charts": shown.charts,
            "order": shown.order,
            "shape": shown.shape,
            "atMs": shown.at_ms,
        }


@all_cases("cells", [None, {}, {"other": Cell(text="1")}])
def test_missing_value_renders_as_unknown(cells: Cells | None) -> None:
    assert 'class="unknown"' in live(cells, "q.1.2.ready")
    assert 'd=""' in live(cells, "q.1.2.ready.spark")


@pytest.mark.gate
def test_live_template_tags_escape_their_arguments() -> None:
    page = Template(
        '{% load live %}<main {% subscribe "queues" params %}>{% live cells key|add:".ready" %}</main>'
    ).render(Context({"params": {"q": NASTY}, "cells": {f"{NASTY}.ready": Cell(text=NASTY)}, "key": NASTY}))
    assert "<script" not in page
    assert 'alert(1)"' not in page
    assert page.count("<") == 4
