"""A gallery of every UI component in every state, rendered with the same tags and formats as real pages."""

import math

from django.http import HttpRequest, HttpResponse
from django.shortcuts import render
from django.template import Context, Template
from django.urls import path
from django.views.decorators.http import require_safe

from brokers.core import clock
from brokers.core.text import formats
from dashboard.core.cells import Cell, Cells
from dashboard.core.sparkline import render_sparkline

# Each state's icon, label and meaning.
STATES = (
    ("ok", "Keeping up", "Consumers are keeping up with incoming messages."),
    ("catching", "Catching up", "The backlog is shrinking."),
    ("behind", "Falling behind", "Messages are arriving faster than they are consumed."),
    ("stalled", "Stalled", "Consumers are connected but are not acking."),
    ("stopped", "No consumers", "Messages are waiting, but the queue has no consumers."),
    ("dead", "Has dead letters", "A dead-letter queue that contains messages."),
    ("idle", "Idle", "The queue is empty and has no traffic."),
    ("paused", "Paused", "Polling is paused for this broker."),
    ("running", "Running", "An action that has not finished."),
    ("doubt", "In doubt", "An action that was interrupted."),
    ("unknown", "Waiting for data", "There are no metrics for this queue yet."),
    ("stale", "Stale", "The broker is not responding."),
)
# Each kind of value, with its label and an example of a format to avoid.
FIGURES = (
    ("count", "Count", "32.9k in a table"),
    ("large", "Large count", "412000000"),
    ("rate", "Rate", "42.0817 msg/s"),
    ("lag", "Lag", "13.2 minutes"),
    ("duration", "Duration", "431 seconds left"),
    ("size", "Size", "2253 B"),
    ("percent", "Percentage", "0.009"),
    ("time", "Time", "2026-11-23T02:04Z"),
    ("age", "Age", "a moment ago"),
    ("zero", "Zero", "blank"),
    ("unknown", "Unknown", "0, N/A, null"),
)
LEVELS = (
    ("critical", "critical", "Critical"),
    ("warning", "warning", "Warning"),
    ("notice", "notice", "Notice"),
    ("ok", "ok", "OK"),
    ("unknown", "unknown", "Unknown"),
    ("dead", "dead", "Dead letters"),
)
# Template snippets for common components.
WRITTEN = (
    '{% icon "eye" %}',
    '{% state_icon "behind" tone="warning" %}',
    "{% moment now seconds=True %}",
    '{% callout "notice" role="status" %}<p>Saved.</p>{% endcallout %}',
    '{% empty_state "No match" %}<p>No queue has this name.</p>{% endempty_state %}',
    '{% include "core/components/figure.html" with label="Ready" key="c.ready" %}',
    '{% copy_button "rabbitmqctl status" "command" %}',
)
LINES = ("ready", "publish", "confirm", "deliver", "ack", "redeliver", "dead")


def build_example_cells(now_ms: int) -> Cells:
    wave: list[float | None] = [round(40 + 9 * math.sin(step / 5) + 3 * math.sin(step)) for step in range(60)]
    gap = [*wave[:28], *[None] * 12, *wave[40:]]
    cells: Cells = {f"c.state.{icon}": Cell(text=word, state=icon) for icon, word, _ in STATES}
    cells |= {
        "c.figure.count": Cell(text=formats.format_count(32_949)),
        "c.figure.large": Cell(text=formats.format_count(412_038_117), exact=formats.format_exact_count(412_038_117)),
        "c.figure.rate": Cell(text=formats.format_rate(42.0817), unit="/s"),
        "c.figure.lag": Cell(text=formats.format_lag(794)),
        "c.figure.duration": Cell(text=formats.format_duration(431)),
        "c.figure.size": Cell(text=formats.format_size(2_253), exact=formats.format_exact_size(2_253)),
        "c.figure.percent": Cell(text=formats.format_percent(0.009)),
        "c.figure.time": Cell(text=formats.format_time_of_day(now_ms), exact=formats.format_full_time(now_ms)),
        "c.figure.age": Cell(since_ms=now_ms - 200_000, state="stale"),
        "c.figure.zero": Cell(text=formats.format_count(0), zero=True),
        "c.figure.unknown": Cell(text="—", unknown="No publisher sets a timestamp."),
        "c.ready": Cell(text=formats.format_count(wave[-1] or 0)),
        "c.ready.spark": Cell(spark=render_sparkline(wave, floor=50)),
        "c.ready.detail": Cell(text="last hour, one point per minute"),
        "c.flow": Cell(text=formats.format_rate(42.1), unit="/s"),
        "c.flow.spark": Cell(spark=render_sparkline(wave, second=[(value or 0) * 0.9 for value in wave])),
        "c.flow.detail": Cell(text="two lines, the second dashed"),
        "c.publish": Cell(text="—", unknown="The broker is not responding."),
        "c.publish.spark": Cell(spark=render_sparkline(gap)),
        "c.publish.detail": Cell(text="gaps are never drawn as zero"),
        "c.bar": Cell(text=formats.format_percent(0.42), share=0.42),
        "c.bar.warning": Cell(text=formats.format_percent(0.83), share=0.83, state="warning"),
        "c.bar.critical": Cell(text=formats.format_percent(0.97), share=0.97, state="critical"),
    }
    return cells


@require_safe
def component_gallery(request: HttpRequest) -> HttpResponse:
    cells = build_example_cells(clock.now_ms())
    drawn = Context({"live": cells, "now": clock.now()})
    context = {
        "cells": cells,
        "written": [(source, Template(source).render(drawn)) for source in WRITTEN],
        "states": [(f"c.state.{icon}", means) for icon, _, means in STATES],
        "figures": [(f"c.figure.{kind}", name, never) for kind, name, never in FIGURES],
        "levels": LEVELS,
        "lines": LINES,
    }
    return render(request, "shell/components.html", context)


urlpatterns = [path("components", component_gallery, name="components")]
