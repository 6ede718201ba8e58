"""Template tags for the time picker. They are available without `load`."""

from dataclasses import dataclass
from urllib.parse import urlencode

from django import template
from django.http import HttpRequest
from django.utils.encoding import escape_uri_path

from brokers.core import clock
from dashboard.charts.queries.cards import Charts
from dashboard.core.time_range.carried import get_range_pages_pattern
from dashboard.core.time_range.period import Period, format_range_name
from dashboard.core.time_range.window import RANGE_PARAMS, RANGES, get_range

register = template.Library()
register.simple_tag(get_range_pages_pattern, name="range_pages_pattern")

# A new range also starts a list at its first page.
_REPLACED_PARAMS = (*RANGE_PARAMS, "before", "after")


@dataclass(frozen=True, slots=True)
class Picker:
    """The template data for the time picker. `charts` is None on a page that lists events."""

    request: HttpRequest
    period: Period
    charts: Charts | None = None

    @property
    def other_params(self) -> list[tuple[str, str]]:
        """The URL parameters that stay when the range changes."""
        params = self.request.GET.lists()
        return [(name, value) for name, values in params if name not in _REPLACED_PARAMS for value in values]

    @property
    def presets(self) -> list[tuple[str, str, int | None, str]]:
        """The name, label, length in milliseconds and URL of each preset."""
        prefix = escape_uri_path(self.request.path) + (f"?{query}&" if (query := urlencode(self.other_params)) else "?")
        return [(name, format_range_name(name), span, f"{prefix}range={name}") for name, (_, span) in RANGES.items()]

    @property
    def config(self) -> dict[str, object]:
        """The range and the picker's settings, for time_range.js."""
        period, now_ms = self.period, clock.now_ms()
        return {
            "start": period.start_ms,
            "end": now_ms if period.end_ms is None else period.end_ms,
            "span": get_range(period.range)[1] if period.range else None,
            "range": period.range,
            "now": now_ms,
            # Empty if the page shows its default range.
            "params": period.query if self._is_chosen() else {},
            "replaces": _REPLACED_PARAMS,
            "reloads": self.charts is None,
        }

    def _is_chosen(self) -> bool:
        if self.charts is None:
            return self.period.is_limited
        return not self.period.problem and any(name in self.request.GET for name in RANGE_PARAMS)


@register.inclusion_tag("core/time_range/picker.html", takes_context=True)
def time_picker(context: template.RequestContext, charts: Charts) -> dict[str, Picker]:
    """Render the time picker for a page's charts."""
    window = charts.window
    period = Period(window.start_ms, window.end_ms, window.range, window.problem)
    return _share_with_base_template(context, Picker(context.request, period, charts))


@register.inclusion_tag("core/time_range/picker.html", takes_context=True)
def period_picker(context: template.RequestContext, period: Period) -> dict[str, Picker]:
    """Render the time picker for a list of events."""
    return _share_with_base_template(context, Picker(context.request, period))


def _share_with_base_template(context: template.RequestContext, picker: Picker) -> dict[str, Picker]:
    # base.html renders the popover after <main>, where a live update can't close it or reset its fields.
    context.dicts[0]["page_time_picker"] = picker  # type: ignore[assignment] # the stubs allow only strings
    return {"picker": picker}
