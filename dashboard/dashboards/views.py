"""The dashboard list, a dashboard's page, and the dialogs that change dashboards and panels."""

from collections.abc import Callable
from dataclasses import asdict
from typing import Any
from urllib.parse import urlencode

from django.contrib import messages
from django.core.exceptions import BadRequest
from django.http import Http404, HttpRequest, HttpResponse, QueryDict
from django.shortcuts import redirect, render
from django.urls import reverse
from django.utils import timezone
from django.utils.text import slugify
from django.views.decorators.http import require_http_methods, require_POST, require_safe

from brokers.core.units.plurals import format_count_with_noun
from dashboard.accounts.audit import ActionRefusedError, Actor, get_request_actor
from dashboard.accounts.rights import get_request_rights
from dashboard.charts.plots.chart_url import ChartUrl
from dashboard.common.metrics.data_age import build_stale_data_warning, load_brokers_with_status_fields
from dashboard.core.batch import share_results_within_request
from dashboard.core.cells import hash_static_content
from dashboard.core.forms.base import Form
from dashboard.core.ids import parse_whole_number
from dashboard.core.in_place import REFRESH_HEADER
from dashboard.core.responses import build_download_response
from dashboard.dashboards import actions
from dashboard.dashboards.files import dump_dashboards, parse_panel_chart
from dashboard.dashboards.forms import AddPanelForm, FileForm, NameForm, PanelTitleForm, ProblemPanelForm
from dashboard.dashboards.models import NAME_LENGTH, Dashboard, Panel
from dashboard.dashboards.page import UNAVAILABLE_SHAPE, build_dashboard_page
from dashboard.dashboards.preview import describe_changes
from dashboard.dashboards.queries import NOT_FOUND, Viewer

_require_get_or_post = require_http_methods(["GET", "HEAD", "POST"])


@require_safe
def list_dashboards(request: HttpRequest) -> HttpResponse:
    viewer = _get_viewer(request)
    dashboards = [*viewer.list_saved(), *viewer.list_built_in()]
    return render(
        request, "charts/dashboards/list.html", {"dashboards": dashboards, "scope_query": _build_scope_query(request)}
    )


@require_safe
@share_results_within_request()
def show_dashboard(request: HttpRequest, key: str) -> HttpResponse:
    viewer = _get_viewer(request)
    dashboard = viewer.find(key)
    if dashboard is None:
        if REFRESH_HEADER not in request.headers:
            raise Http404(NOT_FOUND)
        # An open page ignores an error response, and would keep showing its charts.
        return render(request, "charts/dashboards/unavailable.html", {"message": NOT_FOUND, "shape": UNAVAILABLE_SHAPE})
    page = build_dashboard_page(
        viewer,
        dashboard,
        request.GET.dict(),
        timezone.get_current_timezone(),
        wait_for_ranking=REFRESH_HEADER in request.headers,
    )
    context = {
        "page": page,
        "dashboard": dashboard,
        "own_brokers_warning": build_stale_data_warning(
            viewer.rights, load_brokers_with_status_fields(), viewer.now_ms, page.broker_ids
        ),
        "charts": page.build_charts(timezone.get_current_timezone_name()),
        "params": {
            "dashboard": key,
            "personal": viewer.has_personal_view(dashboard),
            **_get_scope_params(request),
            **page.window.query,
        },
        "may_change_sharing": viewer.owns(dashboard) and viewer.may_share,
        "is_fullscreen": request.GET.get("fullscreen", "0") not in {"0", "false"},
        "scope_query": _build_scope_query(request),
    }
    return render(request, "charts/dashboards/page.html", context)


def _get_scope_params(request: HttpRequest) -> dict[str, str]:
    return {name: value for name in ("broker", "vhost") if (value := request.GET.get(name))}


def _build_scope_query(request: HttpRequest) -> str:
    """Return the suffix that keeps the selected broker and vhost in a link."""
    params = _get_scope_params(request)
    return f"?{urlencode(params)}" if params else ""


@require_safe
def export_dashboard(request: HttpRequest, key: str) -> HttpResponse:
    viewer = _get_viewer(request)
    dashboard = viewer.get_or_404(key)
    name = f"{slugify(dashboard.name) or 'dashboard'}.yaml"
    return build_download_response(dump_dashboards(viewer, [dashboard]), "text/yaml; charset=utf-8", name)


@_require_get_or_post
def create_dashboard(request: HttpRequest) -> HttpResponse:
    form = NameForm(_get_data(request))
    return _run_dialog(request, "new", form, lambda actor: actions.create_dashboard(actor, form.cleaned_data["name"]))


@_require_get_or_post
def duplicate_dashboard(request: HttpRequest, key: str) -> HttpResponse:
    viewer = _get_viewer(request)
    dashboard = viewer.get_or_404(key)
    form = NameForm(_get_data(request), initial={"name": f"{dashboard.name} (duplicate)"[:NAME_LENGTH]})

    def save(actor: Actor) -> str:
        created = actions.create_dashboard(actor, form.cleaned_data["name"], viewer.list_panels(dashboard))
        return created.get_absolute_url() + _build_scope_query(request)

    return _run_dialog(request, "duplicate", form, save, dashboard)


@_require_get_or_post
def rename_dashboard(request: HttpRequest, key: str) -> HttpResponse:
    dashboard = _get_viewer(request).get_editable_or_404(key)
    form = NameForm(_get_data(request), initial={"name": dashboard.name})

    def save(actor: Actor) -> None:
        actions.rename_dashboard(actor, dashboard, form.cleaned_data["name"])

    return _run_dialog(request, "rename", form, save, dashboard)


@_require_get_or_post
def share_dashboard(request: HttpRequest, key: str, *, shared: bool) -> HttpResponse:
    dashboard = _get_viewer(request).get_editable_or_404(key)

    def save(actor: Actor) -> None:
        actions.set_shared(actor, dashboard, shared=shared)

    return _run_dialog(request, "share" if shared else "unshare", Form(_get_data(request)), save, dashboard)


@_require_get_or_post
def delete_dashboard(request: HttpRequest, key: str) -> HttpResponse:
    dashboard = _get_viewer(request).get_editable_or_404(key)

    def save(actor: Actor) -> str:
        actions.delete_dashboard(actor, dashboard)
        messages.success(request, f"Deleted the dashboard “{dashboard.name}”.")
        return reverse("pages:dashboards")

    return _run_dialog(request, "delete", Form(_get_data(request)), save, dashboard)


@_require_get_or_post
def add_panel(request: HttpRequest) -> HttpResponse:
    """Add the chart in the query string to a dashboard. `?dashboard=` preselects the dashboard."""
    viewer = _get_viewer(request)
    form = AddPanelForm(viewer, request.GET.urlencode(), _get_data(request), initial=request.GET.dict())

    def save(actor: Actor) -> Dashboard:
        panel = Panel(form.cleaned_data["chart"], form.cleaned_data["title"])
        if not form.cleaned_data["dashboard"]:
            return actions.create_dashboard(actor, form.cleaned_data["name"], [panel])
        dashboard = viewer.get_or_404(form.cleaned_data["dashboard"])
        actions.add_panel(actor, dashboard, panel)
        return dashboard

    return _run_dialog(request, "add_panel", form, save)


@_require_get_or_post
def edit_problem_panel(request: HttpRequest, key: str, panel_id: str = "") -> HttpResponse:
    """Add a list of open problems, or edit the one with `panel_id`."""
    viewer = _get_viewer(request)
    dashboard = viewer.get_editable_or_404(key)
    panel = viewer.get_panel_or_404(dashboard, panel_id) if panel_id else None
    initial = {"title": panel.title, **asdict(panel.problems)} if panel and panel.problems else {}
    form = ProblemPanelForm(viewer, _get_data(request), initial=initial)

    def save(actor: Actor) -> None:
        title = form.cleaned_data["title"]
        if panel:
            actions.set_panel_problems(actor, dashboard, panel.id, title, form.problem_filter)
        else:
            actions.add_panel(actor, dashboard, Panel(ChartUrl(), title, problems=form.problem_filter))

    return _run_dialog(request, "problem_panel", form, save, dashboard, panel=panel)


@require_POST
def save_panel(request: HttpRequest, key: str, panel_id: str) -> HttpResponse:
    """Save the chart in the query string. If that fails, offer to add the chart as a new panel."""
    viewer = _get_viewer(request)
    dashboard = viewer.get_editable_or_404(key)

    def save(actor: Actor) -> None:
        try:
            chart = parse_panel_chart(viewer, request.GET.urlencode())
        except ValueError as error:
            raise ActionRefusedError(str(error)) from None
        actions.set_panel_chart(actor, dashboard, panel_id, chart, request.POST.get("revision", ""))

    return _run_dialog(request, "panel_not_saved", Form(request.POST), save, dashboard)


@_require_get_or_post
def rename_panel(request: HttpRequest, key: str, panel_id: str) -> HttpResponse:
    viewer = _get_viewer(request)
    dashboard = viewer.get_editable_or_404(key)
    form = PanelTitleForm(_get_data(request), initial={"title": viewer.get_panel_or_404(dashboard, panel_id).title})

    def save(actor: Actor) -> None:
        actions.rename_panel(actor, dashboard, panel_id, form.cleaned_data["title"])

    return _run_dialog(request, "rename_panel", form, save, dashboard)


@require_POST
def move_panel(request: HttpRequest, key: str, panel_id: str) -> HttpResponse:
    dashboard = _get_viewer(request).get_editable_or_404(key)
    position = parse_whole_number(request.POST.get("position"))
    if position is None:
        raise BadRequest("The position must be a whole number.")
    actions.move_panel(get_request_actor(request), dashboard, panel_id, position)
    return HttpResponse(status=204)


@_require_get_or_post
def remove_panel(request: HttpRequest, key: str, panel_id: str) -> HttpResponse:
    viewer = _get_viewer(request)
    dashboard = viewer.get_editable_or_404(key)
    panel = viewer.get_panel_or_404(dashboard, panel_id)

    def save(actor: Actor) -> None:
        actions.remove_panel(actor, dashboard, panel_id)

    return _run_dialog(request, "remove_panel", Form(_get_data(request)), save, dashboard, panel=panel)


@_require_get_or_post
def apply_file(request: HttpRequest) -> HttpResponse:
    """Preview a file's changes, and apply the file if they are still the changes that the user confirmed."""
    actor, form = get_request_actor(request), FileForm(_get_data(request), request.FILES or None)
    context = {"form": form, "may_share": _get_viewer(request).may_share, "back_url": reverse("pages:dashboards")}
    if form.is_valid():
        documents, shared = form.cleaned_data["documents"], form.cleaned_data["shared"]
        try:
            difference = actions.apply_dashboards(actor, documents, shared=shared, dry_run=True)
            fingerprint = hash_static_content(shared, repr((difference.added, difference.changed)))
            if request.POST.get("reviewed") == fingerprint:
                count = actions.apply_dashboards(actor, documents, shared=shared).change_count
                messages.success(request, f"Applied {format_count_with_noun(count, 'dashboard')}.")
                return redirect("pages:dashboards")
            context |= {
                "difference": difference,
                "changes": describe_changes(difference),
                "fingerprint": fingerprint if difference.change_count else "",
            }
        except ActionRefusedError as error:
            for line in str(error).splitlines():
                form.add_error(None, line)
    return render(request, "charts/dashboards/dialogs/apply.html", context, status=422 if form.errors else 200)


def _get_viewer(request: HttpRequest) -> Viewer:
    return Viewer(get_request_rights(request))


def _get_data(request: HttpRequest) -> QueryDict | None:
    return request.POST if request.method == "POST" else None


def _run_dialog(
    request: HttpRequest,
    template: str,
    form: Form,
    save: Callable[[Actor], Dashboard | str | None],
    dashboard: Dashboard | None = None,
    **context: Any,
) -> HttpResponse:
    """Show a dialog, or call `save` if its form is valid. Then redirect to the result, or back to `dashboard`."""
    back_url = dashboard.get_absolute_url() + _build_scope_query(request) if dashboard else reverse("pages:dashboards")
    if form.is_valid():
        try:
            return redirect(save(get_request_actor(request)) or back_url)
        except ActionRefusedError as error:
            form.add_error(None, str(error))
    context |= {"form": form, "dashboard": dashboard, "back_url": back_url}
    return render(request, f"charts/dashboards/dialogs/{template}.html", context, status=422 if form.errors else 200)
