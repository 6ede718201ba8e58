"""The pages at /brokers/<id>/probe/load: starting a load test, following it, and comparing runs."""

from dataclasses import asdict
from http import HTTPStatus

from django.contrib import messages
from django.core.paginator import Paginator
from django.http import HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_GET, require_http_methods

from brokers.cluster.probe.load.runs import LoadTestRun, list_load_test_jobs
from brokers.cluster.probe.load.settings import LoadTestSettings
from dashboard.accounts.audit import ActionRefusedError, get_request_actor
from dashboard.accounts.guards import get_broker_and_require_role
from dashboard.accounts.rights import Role, get_request_rights
from dashboard.cluster.actions import load_tests as acting
from dashboard.cluster.forms.load_test import LoadTestForm
from dashboard.cluster.queries.probe.load_charts import build_comparison_charts, build_load_test_charts
from dashboard.cluster.queries.probe.load_formatting import describe_planned_load_test
from dashboard.cluster.queries.probe.load_runs import (
    build_comparison_rows,
    export_load_test_as_csv,
    format_load_test_run,
    get_load_test_or_404,
)
from dashboard.cluster.queries.probe.page import list_visible_vhosts
from dashboard.core.ids import parse_id
from dashboard.core.responses import build_download_response

_FIRST_LOAD = LoadTestSettings(rate=1000, window=200, prefetch=200)
_PAGE_SIZE, _MOST_COMPARED = 50, 6


@require_GET
def load_test_list(request: HttpRequest, broker_id: int) -> HttpResponse:
    """List past load tests, and show the form for a new one, prefilled from the URL or the last test."""
    rights = get_request_rights(request)
    broker = get_broker_and_require_role(rights, broker_id, Role.VIEWER)
    last = list_load_test_jobs(broker).defer("progress").first()
    initial = asdict(LoadTestRun(last).settings if last else _FIRST_LOAD)
    if "seconds" in request.GET:  # back from the confirmation
        initial = request.GET.dict()
    elif vhost := request.GET.get("vhost"):
        initial["vhost"] = vhost
    form = LoadTestForm(list_visible_vhosts(rights, broker), initial=initial)
    page = Paginator(list_load_test_jobs(broker).defer("progress"), _PAGE_SIZE).get_page(request.GET.get("page"))
    context = {
        "broker": broker,
        "page": page,
        "tests": [format_load_test_run(LoadTestRun(job)) for job in page],
        "form": form,
        "may_run": rights.has_role(Role.ADMINISTRATOR, broker.pk),
    }
    return render(request, "cluster/load_tests/list.html", context)


@require_http_methods(["GET", "POST"])
def new_load_test(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Ask the user to confirm the load test described by the URL, and start it on POST."""
    broker = get_broker_and_require_role(get_request_rights(request), broker_id, Role.ADMINISTRATOR)
    form, problem = LoadTestForm(list_visible_vhosts(get_request_rights(request), broker), request.GET), ""
    if not form.is_valid():
        problem = " ".join(str(error) for errors in form.errors.values() for error in errors)
        context = {"broker": broker, "announcement": "", "problem": problem}
        return render(request, "cluster/load_tests/confirm.html", context, status=HTTPStatus.BAD_REQUEST)
    if request.method == "POST":
        try:
            job = acting.start_load_test(get_request_actor(request), broker, form.load, request.POST.get("typed", ""))
        except ActionRefusedError as error:
            problem = str(error)
        else:
            return redirect("pages:load_test", broker.pk, job.pk)
    context = {"broker": broker, "announcement": describe_planned_load_test(form.load), "problem": problem}
    return render(
        request, "cluster/load_tests/confirm.html", context, status=HTTPStatus.CONFLICT if problem else HTTPStatus.OK
    )


@require_http_methods(["GET", "POST"])
def load_test_detail(request: HttpRequest, broker_id: int, run_id: int) -> HttpResponse:
    """Show a load test's results, or download them as CSV. A POST stops the test."""
    rights = get_request_rights(request)
    broker = get_broker_and_require_role(rights, broker_id, Role.VIEWER)
    run = get_load_test_or_404(broker, run_id)
    if request.method == "POST":
        try:
            acting.stop_load_test(get_request_actor(request), run.job)
        except ActionRefusedError as error:
            messages.warning(request, str(error))
        return redirect(request.path)
    if request.GET.get("format") == "csv":
        return build_download_response(export_load_test_as_csv(run), "text/csv", f"load-test-{run.number}.csv")
    context = {
        "broker": broker,
        "job": run.job,
        "test": format_load_test_run(run),
        "charts": build_load_test_charts(run),
        "may_run": rights.has_role(Role.ADMINISTRATOR, broker.pk),
    }
    return render(request, "cluster/load_tests/run.html", context)


@require_GET
def compare_load_tests(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Show the selected load tests side by side."""
    broker = get_broker_and_require_role(get_request_rights(request), broker_id, Role.VIEWER)
    ids = sorted({parse_id(text.strip()) for text in request.GET.getlist("run")})
    if not 2 <= len(ids) <= _MOST_COMPARED:
        messages.warning(request, f"Select 2 to {_MOST_COMPARED} runs to compare.")
        return redirect("pages:load_tests", broker.pk)
    runs = [get_load_test_or_404(broker, run_id) for run_id in ids]
    tests = [format_load_test_run(run) for run in runs]
    context = {
        "broker": broker,
        "tests": tests,
        "rows": build_comparison_rows(tests),
        "charts": build_comparison_charts(runs),
    }
    return render(request, "cluster/load_tests/compare.html", context)


urlpatterns: list[URLPattern] = [
    path("brokers/<id:broker_id>/probe/load", load_test_list, name="load_tests"),
    path("brokers/<id:broker_id>/probe/load/new", new_load_test, name="new_load_test"),
    path("brokers/<id:broker_id>/probe/load/compare", compare_load_tests, name="compare_load_tests"),
    path("brokers/<id:broker_id>/probe/load/<id:run_id>", load_test_detail, name="load_test"),
]
