"""Lists what a form's selection matches while the user types. See templates/common/queues/selection.html."""

from django.http import HttpRequest, HttpResponse
from django.shortcuts import render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_safe

from brokers.core.units.patterns import MAX_PATTERN_LENGTH, escape_glob
from brokers.metrics.series.metrics import Kind
from brokers.registry.pattern_check import ANY_KIND
from dashboard.accounts.rights import get_request_rights
from dashboard.alerts.forms.silence import explain_refused_scope
from dashboard.common.queues.selection_form import SelectionForm, summarize_matches
from dashboard.common.queues.visible_patterns import build_pattern_check
from dashboard.core.forms import fields
from dashboard.core.ids import parse_id


class MatchesForm(SelectionForm):
    """A selection and where to look. `broker` and `vhost` are patterns, unless `by_id` or `exact_vhost` is set."""

    kind = fields.Choice(choices={kind: kind for kind in (*Kind, ANY_KIND) if kind != Kind.BROKER})
    broker = fields.Name(max_length=MAX_PATTERN_LENGTH)
    by_id = fields.Checkbox()
    vhost = fields.Name(max_length=MAX_PATTERN_LENGTH)
    exact_vhost = fields.Checkbox()
    dead_letters = fields.Checkbox()
    for_silence = fields.Checkbox()


@require_safe
def list_matches(request: HttpRequest) -> HttpResponse:
    form, rights = MatchesForm(request.GET), get_request_rights(request)
    if not form.is_valid():
        return render(request, "common/queues/matches.html", {"warning": next(iter(form.errors.values()))[0]})
    data, selection = form.cleaned_data, form.selection
    kind = data["kind"] or Kind.QUEUE.value
    if kind == ANY_KIND and selection.is_queues_only:
        kind = Kind.QUEUE.value
    broker_id = (parse_id(data["broker"]) or 0) if data["by_id"] and data["broker"] else None
    if data["for_silence"] and (refusal := explain_refused_scope(rights, broker_id, data["vhost"])):
        return render(request, "common/queues/matches.html", {"warning": refusal})
    vhost = escape_glob(data["vhost"]) if data["exact_vhost"] else data["vhost"]
    place = kind, "" if data["by_id"] else data["broker"], "" if kind == Kind.NODE else vhost
    check = build_pattern_check(rights, broker_id)
    dead_letters = data["dead_letters"] and kind == Kind.QUEUE
    names = check.list_matches(*place, selection, dead_letters=dead_letters)
    context = summarize_matches("dead-letter queue" if dead_letters else kind, names)
    context["warning"] = check.find_warning(*place, selection, "entry")
    return render(request, "common/queues/matches.html", context)


urlpatterns: list[URLPattern] = [path("matches", list_matches, name="selection_matches")]
