"""The pages at /brokers/<id>/probe/load: starting a load test, following it, and comparing runs."""

from __future__ import annotations

from dataclasses import asdict
from http import HTTPStatus

from django.contrib import messages
from django.core.paginator import Paginator
from django.http import HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.cache import never_cache
from django.views.decorators.http import require_GET, require_http_methods

from brokers.probe.load.runs import LoadRun, jobs_of
from brokers.probe.load.settings import Load
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActRefusedError, by_request
from dashboard.accounts.guards import broker_for
from dashboard.accounts.rights import Role, rights_for
from dashboard.acting import load_tests as acting
from dashboard.forms.load_test import LoadTestForm
from dashboard.ids import id_of
from dashboard.queries.probe.load_charts import comparison_charts, run_charts
from dashboard.queries.probe.load_runs import as_csv, comparison, run_or_404, shown
from dashboard.queries.probe.load_words import announcement
from dashboard.queries.probe.page import vhosts_seen

_FIRST_LOAD = Load(rate=1000, window=200, prefetch=200)
_PAGE_SIZE, _MOST_COMPARED = 50, 6


@never_cache
@require_GET
def load_tests(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Show the runs, and the form with the settings in the address or else those of the last run."""
    rights = rights_for(request)
    broker = broker_for(rights, broker_id, Role.VIEWER)
    last = jobs_of(broker).defer("progress").first()
    initial = asdict(LoadRun(last).load if last else _FIRST_LOAD)
    if "seconds" in request.GET:  # back from the confirmation
        initial = request.GET.dict()
    elif vhost := request.GET.get("vhost"):
        initial["vhost"] = vhost
    return _list(request, broker, LoadTestForm(vhosts_seen(rights, broker), initial=initial))


@never_cache
@require_http_methods(["GET", "POST"])
def new_load_test(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Say what the settings in the address will do; a POST starts it."""
    broker = broker_for(rights_for(request), broker_id, Role.ADMINISTRATOR)
    form, problem = LoadTestForm(vhosts_seen(rights_for(request), broker), request.GET), ""
    if not form.is_valid():
        problem = " ".join(str(error) for errors in form.errors.values() for error in errors)
        context = {"broker": broker, "announcement": "", "problem": problem}
        return render(request, "load_tests/confirm.html", context, status=HTTPStatus.BAD_REQUEST)
    if request.method == "POST":
        try:
            job = acting.start(by_request(request), broker, form.load, request.POST.get("typed", ""))
        except ActRefusedError as error:
            problem = str(error)
        else:
            return redirect("pages:load_test", broker.pk, job.pk)
    context = {"broker": broker, "announcement": announcement(form.load), "problem": problem}
    return render(request, "load_tests/confirm.html", context, status=HTTPStatus.CONFLICT if problem else HTTPStatus.OK)


@never_cache
@require_http_methods(["GET", "POST"])
def load_test(request: HttpRequest, broker_id: int, run_id: int) -> HttpResponse:
    """Show a run, or send it as CSV; a POST stops it."""
    rights = rights_for(request)
    broker = broker_for(rights, broker_id, Role.VIEWER)
    run = run_or_404(broker, run_id)
    if request.method == "POST":
        try:
            acting.stop(by_request(request), run.job)
        except ActRefusedError as error:
            messages.warning(request, str(error))
        return redirect(request.path)
    if request.GET.get("format") == "csv":
        headers = {"Content-Disposition": f'attachment; filename="load-test-{run.number}.csv"'}
        return HttpResponse(as_csv(run), content_type="text/csv", headers=headers)
    context = {
        "broker": broker,
        "job": run.job,
        "test": shown(run),
        "charts": run_charts(run),
        "may_run": rights.may(Role.ADMINISTRATOR, broker.pk),
    }
    return render(request, "load_tests/run.html", context)


@never_cache
@require_GET
def compare_load_tests(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Show some runs side by side."""
    broker = broker_for(rights_for(request), broker_id, Role.VIEWER)
    ids = sorted({id_of(text.strip()) for text in request.GET.getlist("run")})
    if not 2 <= len(ids) <= _MOST_COMPARED:
        messages.warning(request, f"Select 2 to {_MOST_COMPARED} runs to compare.")
        return redirect("pages:load_tests", broker.pk)
    runs = [run_or_404(broker, run_id) for run_id in ids]
    tests = [shown(run) for run in runs]
    context = {"broker": broker, "tests": tests, "rows": comparison(tests), "charts": comparison_charts(runs)}
    return render(request, "load_tests/compare.html", context)


def _list(request: HttpRequest, broker: Broker, form: LoadTestForm) -> HttpResponse:
    rights = rights_for(request)
    page = Paginator(jobs_of(broker).defer("progress"), _PAGE_SIZE).get_page(request.GET.get("page"))
    context = {
        "broker": broker,
        "page": page,
        "tests": [shown(LoadRun(job)) for job in page],
        "form": form,
        "may_run": rights.may(Role.ADMINISTRATOR, broker.pk),
    }
    return render(request, "load_tests/list.html", context)


urlpatterns: list[URLPattern] = [
    path("brokers/<id:broker_id>/probe/load", load_tests, name="load_tests"),
    path("brokers/<id:broker_id>/probe/load/new", new_load_test, name="new_load_test"),
    path("brokers/<id:broker_id>/probe/load/compare", compare_load_tests, name="compare_load_tests"),
    path("brokers/<id:broker_id>/probe/load/<id:run_id>", load_test, name="load_test"),
]
