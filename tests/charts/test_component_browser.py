"""Browser tests for the chart component's legend, cursor, strip and life cycle, without a server."""

import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import plotly
import pytest
from django.template import Context, Template
from django.utils.html import json_script
from playwright.sync_api import Page, expect

from brokers.metrics.series.metrics import Kind
from dashboard.charts.plots.chart_axes import ChartLine, build_chart_definition
from dashboard.charts.plots.chart_metrics import get_chartable_metrics
from dashboard.charts.plots.figures import Axis, ChartDefinition, Trace, get_series_color
from dashboard.charts.plots.standalone import StandaloneChart
from dashboard.charts.queries.cards import ChartCard
from dashboard.core.cells import ChartPoints
from dashboard.core.time_range.window import Window
from tests.shell.live.conftest import bare_page

__all__ = ["bare_page"]

pytestmark = [pytest.mark.browser, pytest.mark.slow]
# In the future, so that the clock doesn't move the live range.
START = (int(time.time()) // 60 + 1440) * 60_000
TIMES = [START, START + 30_000, START + 60_000]
VALUES = {"big": [700, 800, 900], "small": [1, 2, 3], "new": [5, 5, 5]}
Show = Callable[..., Page]


def build_card(key: str, names: Sequence[str] = ("big", "small")) -> ChartCard:
    traces = tuple(Trace(name, name, get_series_color(number)) for number, name in enumerate(names))
    figure = ChartDefinition(key, key, "messages", Axis.STOCK, traces, floor=4)
    return ChartCard(figure, key, ChartPoints(TIMES, VALUES), Window(START, TIMES[-1], 30_000, "5m"), "", "UTC", 5_000)


def render(*cards: ChartCard | StandaloneChart) -> str:
    source = "{% load charts %}{% for card in cards %}{% plot card 'tall' %}{% endfor %}"
    return Template(source).render(Context({"cards": cards}))


@pytest.fixture
def show(bare_page: Show) -> Show:
    def show_cards(*cards: ChartCard | StandaloneChart) -> Page:
        config = {"start": START, "end": TIMES[-1], "now": TIMES[-1], "span": 300_000, "range": "5m"}
        picker = json_script(config | {"params": {}, "replaces": []}, "time-config")
        page = bare_page(f"{picker}<main>{render(*cards)}</main>", script="charts/words.js")
        for name in ("tokens", "base", "charts", "plotly", "plots"):
            page.add_style_tag(path=Path(__file__).parents[2] / f"static/css/{name}.css")
        page.add_script_tag(path=Path(plotly.__file__).parent / "package_data" / "plotly.min.js")
        page.evaluate("async () => { globalThis.charts = (await import('/static/js/charts/charts.js')).chartsByKey; }")
        expect(page.locator(".js-plotly-plot")).to_have_count(len(cards))
        return page

    return show_cards


def refresh(page: Page, *cards: ChartCard) -> None:
    page.locator("main").evaluate(
        """async (main, innerHTML) => {
          const { morph } = await import('/static/js/core/morph.js');
          morph(main, Object.assign(document.createElement('main'), { innerHTML }));
          main.dispatchEvent(new CustomEvent('htmx:load', { bubbles: true }));
        }""",
        render(*cards),
    )


def send_frame(page: Page, values: dict[str, Any], at_ms: int = TIMES[-1]) -> None:
    page.locator(".plot").first.evaluate(
        "(plot, detail) => plot.dispatchEvent(new CustomEvent('warren:chart', { detail }))",
        {"whole": {"times": TIMES, "values": values}, "atMs": at_ms},
    )


def read_colors(page: Page) -> dict[str, str]:
    return dict(page.locator(".plot").evaluate("(plot) => plot.data.map((trace) => [trace.name, trace.line.color])"))


def test_hidden_series_and_colors_survive_updates(show: Show) -> None:
    page = show(build_card("a"))
    colors, top = read_colors(page), page.locator(".ytick").last
    page.get_by_role("button", name="Show big").press("Enter")
    expect(top).to_have_text("4")
    refresh(page, build_card("a", ("new", "big", "small")))
    expect(top).to_have_text("6")
    expect(page.get_by_role("button", name="Show big", pressed=False)).to_be_focused()
    assert read_colors(page)["small"] == colors["small"]
    assert read_colors(page)["new"] not in colors.values()
    page.get_by_role("button", name="Show only small").click()
    send_frame(page, VALUES | {"small": [1, 2, 38]})
    expect(top).to_have_text("40")
    assert list(read_colors(page)) == ["small"]
    # The isolated series leaves the ranking.
    refresh(page, build_card("a", ("new",)))
    expect(top).to_have_text("6")


def test_legend_shows_the_latest_poll_until_it_is_stale(show: Show) -> None:
    page = show(build_card("a"))
    values = VALUES | {"big:latest": [None, None, 950], "small:latest": [None] * 3}
    send_frame(page, values)
    expect(page.locator("[data-chart-last]")).to_have_text(["950", "—"])
    expect(page.locator("[data-chart-high]")).to_have_text(["950", "3"])
    send_frame(page, values, TIMES[-1] + 120_000)
    expect(page.locator("[data-chart-last]")).to_have_text(["—", "—"])
    expect(page.get_by_role("button", name="No data for 2 min")).to_be_visible()


def test_charts_share_the_cursor(show: Show) -> None:
    page = show(build_card("a"), build_card("b"))
    plot, values = page.locator(".plot").first, page.locator("[data-chart-last=big]")
    plot.hover()
    expect(values).to_have_text(["800", "800"])
    expect(page.locator(".plot-cursor:visible")).to_have_count(2)
    plot.press("ArrowLeft")
    expect(values).to_have_text(["700", "700"])
    plot.press("Escape")
    expect(values).to_have_text(["900", "900"])


def test_removed_charts_are_released(show: Show) -> None:
    page = show(build_card("kept"))
    session = page.context.new_cdp_session(page)
    counts = []
    for turn in range(4):
        refresh(page, build_card("kept"), *(build_card(f"c{turn}-{number}") for number in range(11)))
        page.wait_for_function("document.querySelectorAll('.js-plotly-plot').length === 12")
        session.send("HeapProfiler.collectGarbage")
        counts.append(session.send("Memory.getDOMCounters"))
    assert page.evaluate("charts.size") == 12
    for name in ("nodes", "jsEventListeners"):
        assert counts[-1][name] < 1.1 * counts[1][name]


def test_standalone_charts_mark_an_earlier_alert_and_zoom_together(show: Show) -> None:
    marks = [
        {"at": 1000, "end": None, "kind": "incident", "label": "Alert", "says": "Backlog", "lasts": True},
        {"at": 1000, "end": None, "kind": "note", "label": "Deploy", "says": "v1"},
    ]
    points = ChartPoints(TIMES, VALUES)
    page = show(*(StandaloneChart(build_card(key).figure, key, points, START, TIMES[-1], marks) for key in "ab"))
    expect(page.locator(".plot-mark").first).to_have_accessible_name("Alert: Backlog")
    expect(page.locator(".plot-periods > *").first).to_have_attribute("style", "left: 0%; right: 0%;")
    for reset in (page.get_by_role("button", name="Reset zoom").first.click, lambda: page.mouse.dblclick(500, 100)):
        page.mouse.move(300, 100)
        page.mouse.down()
        page.mouse.move(900, 100, steps=4)
        page.mouse.up()
        expect(page.locator("[data-chart-low=big]")).to_have_text(["800", "800"])
        reset()
        expect(page.locator("[data-chart-low=big]")).to_have_text(["700", "700"])


def test_png_export_labels_each_axis_with_its_unit(show: Show) -> None:
    metrics = get_chartable_metrics(Kind.QUEUE)
    lines = [ChartLine("big", "big", metrics["ready"]), ChartLine("small", "small", metrics["publish_rate"])]
    page = show(StandaloneChart(build_chart_definition(lines), "", ChartPoints(TIMES, VALUES), START, TIMES[-1]))
    url = page.evaluate("""async () => {
        const { toImage } = Plotly;
        Plotly.toImage = (image, options) => toImage(globalThis.image = image, options);
        return (await import('/static/js/charts/image.js')).renderChartImage(charts.get('explore'), 'Title');
    }""")
    assert url.startswith("data:image/png")
    titles = page.evaluate("[image.layout.yaxis.title.text, image.layout.yaxis2.title.text]")
    assert titles == ["messages", "messages/s"]


def test_flags_name_alerts_and_deploys_first(show: Show) -> None:
    events = [(56, "note", "replay", "Replay"), (56.1, "incident", "alert", "Alert"), (20, "note", "book", "Note")]
    events += [(20.1, "note", "deploy", "Deploy"), (22, "note", "book", "Note")]
    marks = [
        {"at": START + second * 1000, "kind": kind, "icon": icon, "label": label, "summary": "x", "says": label}
        for second, kind, icon, label in events
    ]
    page = show(StandaloneChart(build_card("a").figure, "a", ChartPoints(TIMES, VALUES), START, TIMES[-1], marks))
    expect(page.locator(".plot-mark > :last-child:visible")).to_have_text(["Deploy: x · Note", "Alert: x · Replay"])
