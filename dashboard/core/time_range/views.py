"""Parses and formats ranges for the time picker, so that the browser needs no time zone rules of its own."""

from django.http import HttpRequest, JsonResponse
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_safe

from brokers.core import clock
from dashboard.core.time_range.forms import TimeRangeForm


@require_safe
def describe_time_range(request: HttpRequest) -> JsonResponse:
    """Return a range's URL parameters, label and field values, or the error message for each invalid field."""
    form = TimeRangeForm(request.GET.dict(), clock.now_ms())
    if not form.is_valid():
        return JsonResponse({"errors": {name: errors[0] for name, errors in form.errors.items()}})
    return JsonResponse({"params": form.period.query, "label": form.period.label, "fields": form.period.field_values})


urlpatterns: list[URLPattern] = [path("time-range", describe_time_range, name="time_range")]
