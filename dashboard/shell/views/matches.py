"""Lists what a form's selection matches while the user types. See templates/common/queues/selection.html."""

from __future__ import annotations

from django.http import HttpRequest, HttpResponse
from django.shortcuts import render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_safe

from brokers.registry.models import Broker
from brokers.registry.pattern_check import PatternCheck
from brokers.series.metrics import Kind
from brokers.units.patterns import MAX_PATTERN_LENGTH
from brokers.units.plurals import format_count_with_noun
from dashboard.accounts.rights import Role, get_request_rights
from dashboard.common.queues.selection_form import SelectionForm
from dashboard.core.forms import fields

_SHOWN_NAMES = 5


class MatchesForm(SelectionForm):
    """A selection and where to look. `broker` is a pattern, or an ID if `by_id` is set."""

    kind = fields.Choice(choices={kind.value: kind.value for kind in Kind if kind is not Kind.BROKER})
    broker = fields.Name(max_length=MAX_PATTERN_LENGTH)
    by_id = fields.Checkbox()
    vhost = fields.Name(max_length=MAX_PATTERN_LENGTH)


@require_safe
def list_matches(request: HttpRequest) -> HttpResponse:
    form, rights = MatchesForm(request.GET), get_request_rights(request)
    if not form.is_valid():
        return render(request, "common/queues/matches.html", {"warning": next(iter(form.errors.values()))[0]})
    kind, broker, vhost = form.cleaned_data["kind"] or "queue", form.cleaned_data["broker"], form.cleaned_data["vhost"]
    brokers = [one for one in Broker.objects.only("name") if rights.can_see_broker(one.pk)]
    if form.cleaned_data["by_id"]:
        brokers, broker = [one for one in brokers if broker in {"", str(one.pk)}], ""
    check = PatternCheck(brokers, lambda broker_id, name: rights.has_role(Role.VIEWER, broker_id, name))
    place = kind, broker, "" if kind == Kind.NODE else vhost
    names = check.list_matches(*place, form.selection)
    shown = list(dict.fromkeys(names))[:_SHOWN_NAMES]
    context = {
        "count": format_count_with_noun(len(names), kind),
        "names": shown,
        "more": sum(name not in shown for name in names),
        "warning": check.find_warning(*place, form.selection, "entry"),
    }
    return render(request, "common/queues/matches.html", context)


urlpatterns: list[URLPattern] = [path("matches", list_matches, name="selection_matches")]
