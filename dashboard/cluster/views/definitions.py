"""The definitions page: export, compare, and import the selected differences."""

import datetime as dt
import json
import re
from http import HTTPStatus
from typing import Any, Final

from django.contrib import messages
from django.http import Http404, HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path, reverse
from django.urls.resolvers import URLPattern
from django.utils import timezone
from django.utils.http import urlencode
from django.views.decorators.http import require_http_methods, require_safe

from brokers.core import clock
from brokers.core.large_tables import match_unindexed
from brokers.jobs import services as jobs
from brokers.jobs.models import LIVE, Job
from brokers.rabbitmq.definitions.comparison import Comparison, Status, Target, compare_definitions
from brokers.rabbitmq.definitions.document import DefinitionsError, VhostChoiceError
from brokers.rabbitmq.definitions.import_plan import describe_what_undo_restores
from brokers.rabbitmq.operations.table import OPERATIONS
from brokers.registry.models import Broker
from brokers.topology import definition_backups
from brokers.topology.definition_uploads import UploadExpiredError, load_upload, store_upload
from brokers.topology.models import DefinitionsCopy
from dashboard.accounts.audit import ActionRefusedError, Actor, get_request_actor
from dashboard.accounts.guards import get_broker_or_404, require_role
from dashboard.accounts.rights import Role
from dashboard.cluster.actions import definitions as acting
from dashboard.cluster.actions import definitions_import as importing
from dashboard.cluster.queries.definitions.report import iter_report_lines
from dashboard.cluster.queries.definitions.rows import DifferenceRow, get_selected_differences, group_rows_by_status
from dashboard.common.confirmations.contract import ConfirmationRequiredError
from dashboard.common.confirmations.views import parse_posted_confirmation, render_confirmation_page
from dashboard.core.responses import build_download_response
from dashboard.operations.queries.navigation import list_allowed_vhosts

_FILE, _BACKUP, _BROKER = "file", "copy", "broker"
_LEFT_OUT_SHOWN: Final = 200
_FAILURES_SHOWN: Final = 5


@require_http_methods(["GET", "POST"])
def definitions_page(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Compare a vhost's definitions with a file, a backup or another broker, and import the selected differences.

    If no vhost is selected, the comparison covers the whole broker, including its users.
    """
    actor = get_request_actor(request)
    rights = actor.rights
    broker = get_broker_or_404(rights, broker_id)
    vhosts = list_allowed_vhosts(rights, broker.pk, OPERATIONS["queue.declare"])
    manages_broker = rights.has_role(Role.ADMINISTRATOR, broker.pk)
    params = request.POST or request.GET
    vhost = params.get("vhost", "")
    if request.method == "GET" and not vhost and not manages_broker and len(vhosts) == 1:
        return redirect(_build_page_url(broker, vhosts[0]))
    context: dict[str, Any] = {"broker": broker, "vhost": vhost, "vhosts": vhosts, "whole": manages_broker}
    context["allowed"] = rights.has_role(Role.ADMINISTRATOR, broker.pk, vhost or None)
    if request.method == "POST":
        require_role(rights, Role.ADMINISTRATOR, broker, vhost)
        if vhost and vhost not in vhosts:
            vhosts.append(vhost)  # no poll has seen it yet
        try:
            if response := _handle_post(request, actor, broker, vhost, context):
                return response
        except ConfirmationRequiredError as error:
            return render_confirmation_page(request, error, _build_page_url(broker, vhost))
        except VhostChoiceError as error:
            context |= {"problem": str(error), "choice": error}
        except (ActionRefusedError, DefinitionsError, UploadExpiredError) as error:
            context["problem"] = str(error)
    backups = DefinitionsCopy.objects.filter(broker=broker).order_by("-made_ms", "-pk").defer("sealed")
    running = Job.objects.filter(match_unindexed("broker", broker.pk), kind=importing.KIND, state__in=LIVE)
    context |= {
        "others": [
            row
            for row in Broker.objects.order_by("name")
            if row.pk != broker.pk and rights.has_role(Role.ADMINISTRATOR, row.pk)
        ],
        "copies": backups if manages_broker else (),
        "running": [
            job for job in running if rights.has_role(Role.ADMINISTRATOR, broker.pk, job.params["vhost"] or None)
        ],
    }
    status = HTTPStatus.UNPROCESSABLE_ENTITY if "problem" in context else HTTPStatus.OK
    return render(request, "cluster/definitions/page.html", context, status=status)


def _handle_post(
    request: HttpRequest, actor: Actor, broker: Broker, vhost: str, context: dict[str, Any]
) -> HttpResponse | None:
    """Return the response to a backup, download or import. For a comparison, fill `context` and return None."""
    if "copy" in request.POST:
        definition_backups.save_backup(broker, acting.get_definitions(actor, broker, ""))
        return redirect(_build_page_url(broker, vhost))
    owner, token = f"user:{actor.rights.user_id}", request.POST.get("upload", "")
    if token:
        upload = load_upload(broker, owner, token)
    else:
        upload = _load_definitions_to_compare(request, actor, broker, vhost)
        token = store_upload(broker, owner, upload)
    from_vhost, two_files = request.POST.get("from_vhost", ""), "second" in upload
    context |= {"upload": token, "from_vhost": from_vhost, "files": two_files}
    if two_files:
        second = Target(upload["second"], vhost or None, is_broker=False)
        comparison = compare_definitions(upload["document"], second, from_vhost or None)
    else:
        comparison = acting.compare_file_with_live_definitions(actor, broker, vhost, upload["document"], from_vhost)
    if "report" in request.POST:
        return build_download_response(
            "\n".join(iter_report_lines(comparison)) + "\n", "text/plain; charset=utf-8", "differences.txt"
        )
    context |= {
        "found": comparison,
        "sections": _build_diff_sections(comparison, two_files=two_files),
        "left_out": sorted(comparison.left_out, key=lambda entry: not entry.problem)[:_LEFT_OUT_SHOWN],
        "importable": not two_files and any(difference.can_apply for difference in comparison.differences),
        "undo": describe_what_undo_restores(comparison.differences),
    }
    if "import" in request.POST and not two_files:
        return _import_selected_definitions(request, actor, broker, vhost, comparison)
    return None


def _import_selected_definitions(
    request: HttpRequest, actor: Actor, broker: Broker, vhost: str, comparison: Comparison
) -> HttpResponse:
    selected = get_selected_differences(comparison, request.POST.keys())
    if selected is None:
        raise ActionRefusedError(
            "The broker has changed since the comparison. Nothing was imported. Review the differences again."
        )
    if not selected:
        raise ActionRefusedError("Select at least one difference to import.")
    result = importing.start_import(actor, broker, vhost, selected, parse_posted_confirmation(request))
    if isinstance(result, Job):
        return redirect("pages:definitions_import", broker.pk, result.pk)
    text = " ".join([result.message, *result.failures[:_FAILURES_SHOWN]])
    if len(result.failures) > _FAILURES_SHOWN:
        text += " Compare again to see the rest."
    undo_url = reverse("pages:operation_undo", args=[broker.pk, result.entry_id]) if result.applied != 0 else ""
    level = messages.SUCCESS if result.applied == result.total else messages.WARNING
    messages.add_message(request, level, text, extra_tags=undo_url)
    return redirect(_build_page_url(broker, vhost))


def _build_diff_sections(
    comparison: Comparison, *, two_files: bool
) -> list[tuple[Status, str, str, int, list[DifferenceRow]]]:
    """Return the status, title, hint, count and rows of each group of differences."""
    where = "in the second file" if two_files else "on the broker"
    texts = {
        Status.CONFLICT: (
            "Conflicts",
            "RabbitMQ can’t change an existing queue or exchange, so the import skips these objects.",
        ),
        Status.NEW: ("New", f"Not {where}"),
        Status.CHANGED: ("Changed", f"Different {where}"),
        Status.EXTRA: (f"Only {where}", "Kept unless you select them. Selected objects are deleted."),
    }
    sections = []
    for status, rows in group_rows_by_status(comparison).items():
        if rows:
            title, hint = texts[status]
            count = len(comparison.filter_by_status(status))
            sections.append((status, title, "" if two_files else hint, count, rows))
    return sections


def _load_definitions_to_compare(request: HttpRequest, actor: Actor, broker: Broker, vhost: str) -> dict[str, Any]:
    """Load definitions from a file, another broker or a backup as "document", and any second file as "second"."""
    kind, _, number = request.POST.get("source", _FILE).partition(":")
    if kind == _FILE:
        if "file" not in request.FILES:
            raise DefinitionsError("Choose a definitions file.")
        names = {"document": "file", "second": "second"}
        return {key: _read_uploaded_file(request, name) for key, name in names.items() if name in request.FILES}
    if kind == _BROKER:
        return {"document": acting.get_definitions(actor, get_broker_or_404(actor.rights, _parse_id(number)), vhost)}
    return {"document": acting.load_backup(actor, broker, _parse_id(number))}


def _read_uploaded_file(request: HttpRequest, name: str) -> dict[str, Any]:
    file: Any = request.FILES[name]
    try:
        return acting.parse_definitions_file(file.read(acting.MAX_FILE_BYTES + 1))
    except DefinitionsError as error:
        raise DefinitionsError(f"{file.name}: {error}") from error


def _parse_id(number: str) -> int:
    if not number.isascii() or not number.isdecimal():
        raise Http404("There is no such backup or broker.")
    return int(number[:18])


def _build_page_url(broker: Broker, vhost: str) -> str:
    return f"{reverse('pages:definitions', args=[broker.pk])}?{urlencode({'vhost': vhost})}"


@require_safe
def export_definitions(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Download the current definitions of a vhost or broker, or a stored backup of them."""
    actor = get_request_actor(request)
    broker = get_broker_or_404(actor.rights, broker_id)
    backup = request.GET.get("backup")
    try:
        if backup is None:
            document = acting.get_definitions(actor, broker, request.GET.get("vhost", ""))
        else:
            document = acting.load_backup(actor, broker, _parse_id(backup))
    except ActionRefusedError as error:
        status = HTTPStatus.BAD_GATEWAY if backup is None else HTTPStatus.NOT_FOUND
        return HttpResponse(str(error), status=status, content_type="text/plain; charset=utf-8")
    if backup is None:
        name = _build_file_name(broker.name, request.GET.get("vhost", ""), clock.now())
    else:
        created_at = DefinitionsCopy.objects.defer("sealed").get(pk=_parse_id(backup)).created_at
        name = _build_file_name(broker.name, "", created_at)
    return build_download_response(json.dumps(document, indent=2, ensure_ascii=False), "application/json", name)


def _build_file_name(broker: str, vhost: str, at: dt.datetime) -> str:
    """Return `definitions-BROKER-VHOST-DATE.json`, with only characters that are safe in a header and a file name."""
    scope = {"": "all-vhosts", "/": "default-vhost"}.get(vhost, vhost)
    parts = (re.sub(r"[^\w.-]+", "_", name, flags=re.ASCII)[:80] for name in (broker, scope))
    return f"definitions-{'-'.join(parts)}-{timezone.localdate(at)}.json"


@require_http_methods(["GET", "POST"])
def import_progress_page(request: HttpRequest, broker_id: int, job_id: int) -> HttpResponse:
    """Show the progress of a large import. A POST cancels it."""
    actor = get_request_actor(request)
    broker = get_broker_or_404(actor.rights, broker_id)
    job = importing.get_import_job_or_404(actor, broker, job_id)
    if request.method == "POST":
        try:
            jobs.cancel_job(job.pk)
        except jobs.JobEndedError as error:
            messages.warning(request, error.detail)
        return redirect(request.path)
    context = {
        "broker": broker,
        "job": job,
        "total": job.params["total"],
        "tried": (sent := job.counts.get("sent", 0)),
        "failed": job.progress.get("failures", []),
        "may": True,
        "undoable": not job.is_live and sent > 0,
        "back": _build_page_url(broker, job.params["vhost"]),
    }
    return render(request, "operations/job.html", context)


urlpatterns: list[URLPattern] = [
    path("brokers/<id:broker_id>/definitions", definitions_page, name="definitions"),
    path("brokers/<id:broker_id>/definitions/export", export_definitions, name="definitions_export"),
    path("brokers/<id:broker_id>/definitions/imports/<id:job_id>", import_progress_page, name="definitions_import"),
]
