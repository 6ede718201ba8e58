"""The definitions page: export, compare, and import the selected differences."""

from __future__ import annotations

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
from django.views.decorators.cache import never_cache
from django.views.decorators.http import require_http_methods, require_safe

from brokers.jobs import services as jobs
from brokers.jobs.models import LIVE, Job
from brokers.rabbitmq.definitions.comparison import Comparison, Status, Target, compare
from brokers.rabbitmq.definitions.document import DefinitionsError, VhostChoiceError
from brokers.rabbitmq.definitions.import_plan import describe_undo
from brokers.rabbitmq.operations.table import OPERATIONS
from brokers.registry.models import Broker
from brokers.topology import definition_copies
from brokers.topology.definition_uploads import UploadExpiredError, open_upload, store_upload
from brokers.topology.models import DefinitionsCopy
from dashboard.accounts.audit import Actor, ActRefusedError, by_request
from dashboard.accounts.guards import broker_or_404, require
from dashboard.accounts.rights import Role
from dashboard.acting import definitions as acting
from dashboard.acting import definitions_import as importing
from dashboard.confirmations.contract import ConfirmationRequiredError
from dashboard.pages.confirmation import confirmation_page, consent_of
from dashboard.pages.responses import download
from dashboard.queries.definitions.report import report_lines
from dashboard.queries.definitions.rows import Row, rows_by_status, select_differences
from dashboard.queries.operations.places import vhosts_of

_FILE, _BACKUP, _BROKER = "file", "copy", "broker"
_LEFT_OUT_SHOWN: Final = 200
_FAILURES_SHOWN: Final = 5


@never_cache
@require_http_methods(["GET", "POST"])
def definitions(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Show how a file, a backup or another broker differs from `vhost`. With `import`, apply the selected rows.

    An empty `vhost` is the whole broker with its users.
    """
    actor = by_request(request)
    rights = actor.rights
    broker = broker_or_404(rights, broker_id)
    vhosts = vhosts_of(rights, broker.pk, OPERATIONS["queue.declare"])
    manages_broker = rights.may(Role.ADMINISTRATOR, broker.pk)
    params = request.POST or request.GET
    vhost = params.get("vhost", "")
    if request.method == "GET" and not vhost and not manages_broker and len(vhosts) == 1:
        return redirect(_page_url(broker, vhosts[0]))
    context: dict[str, Any] = {"broker": broker, "vhost": vhost, "vhosts": vhosts, "whole": manages_broker}
    context["allowed"] = rights.may(Role.ADMINISTRATOR, broker.pk, vhost or None)
    if request.method == "POST":
        require(rights, Role.ADMINISTRATOR, broker, vhost)
        if vhost and vhost not in vhosts:
            vhosts.append(vhost)  # no poll has seen it yet
        try:
            if response := _post(request, actor, broker, vhost, context):
                return response
        except ConfirmationRequiredError as error:
            return confirmation_page(request, error, _page_url(broker, vhost))
        except VhostChoiceError as error:
            context |= {"problem": str(error), "choice": error}
        except (ActRefusedError, DefinitionsError, UploadExpiredError) as error:
            context["problem"] = str(error)
    backups = DefinitionsCopy.objects.filter(broker=broker).order_by("-made_ms", "-pk").defer("sealed")
    running = Job.objects.filter(kind=importing.KIND, broker=broker, state__in=LIVE)
    context |= {
        "others": [
            row
            for row in Broker.objects.order_by("name")
            if row.pk != broker.pk and rights.may(Role.ADMINISTRATOR, row.pk)
        ],
        "copies": backups if manages_broker else (),
        "running": [job for job in running if rights.may(Role.ADMINISTRATOR, broker.pk, job.params["vhost"] or None)],
    }
    status = HTTPStatus.UNPROCESSABLE_ENTITY if "problem" in context else HTTPStatus.OK
    return render(request, "definitions/page.html", context, status=status)


def _post(
    request: HttpRequest, actor: Actor, broker: Broker, vhost: str, context: dict[str, Any]
) -> HttpResponse | None:
    """Handle a form. Return a response, or None after adding a comparison to `context`."""
    if "copy" in request.POST:
        definition_copies.keep(broker, acting.export(actor, broker, ""))
        return redirect(_page_url(broker, vhost))
    owner, token = f"user:{actor.rights.user_id}", request.POST.get("upload", "")
    if token:
        upload = open_upload(broker, owner, token)
    else:
        upload = _read_source(request, actor, broker, vhost)
        token = store_upload(broker, owner, upload)
    from_vhost, two_files = request.POST.get("from_vhost", ""), "second" in upload
    context |= {"upload": token, "from_vhost": from_vhost, "files": two_files}
    if two_files:
        second = Target(upload["second"], vhost or None, is_broker=False)
        comparison = compare(upload["document"], second, from_vhost or None)
    else:
        comparison = acting.diff(actor, broker, vhost, upload["document"], from_vhost)
    if "report" in request.POST:
        return download("\n".join(report_lines(comparison)) + "\n", "text/plain; charset=utf-8", "differences.txt")
    context |= {
        "found": comparison,
        "sections": _sections(comparison, two_files=two_files),
        "left_out": sorted(comparison.left_out, key=lambda entry: not entry.problem)[:_LEFT_OUT_SHOWN],
        "importable": not two_files and any(difference.can_apply for difference in comparison.differences),
        "undo": describe_undo(comparison.differences),
    }
    return _import(request, actor, broker, vhost, comparison) if "import" in request.POST and not two_files else None


def _import(request: HttpRequest, actor: Actor, broker: Broker, vhost: str, comparison: Comparison) -> HttpResponse:
    selected = select_differences(comparison, request.POST.keys())
    if selected is None:
        raise ActRefusedError(
            "The broker has changed since the comparison. Nothing was imported. Review the differences again."
        )
    if not selected:
        raise ActRefusedError("Select at least one difference to import.")
    result = importing.start_import(actor, broker, vhost, selected, consent_of(request))
    if isinstance(result, Job):
        return redirect("pages:definitions_import", broker.pk, result.pk)
    text = " ".join([result.message, *result.failures[:_FAILURES_SHOWN]])
    if len(result.failures) > _FAILURES_SHOWN:
        text += " Compare again to see the rest."
    undo_url = reverse("pages:operation_undo", args=[broker.pk, result.entry_id]) if result.applied != 0 else ""
    level = messages.SUCCESS if result.applied == result.total else messages.WARNING
    messages.add_message(request, level, text, extra_tags=undo_url)
    return redirect(_page_url(broker, vhost))


def _sections(comparison: Comparison, *, two_files: bool) -> list[tuple[Status, str, str, int, list[Row]]]:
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
    return [
        (status, texts[status][0], "" if two_files else texts[status][1], len(comparison.with_status(status)), rows)
        for status, rows in rows_by_status(comparison).items()
        if rows
    ]


def _read_source(request: HttpRequest, actor: Actor, broker: Broker, vhost: str) -> dict[str, Any]:
    """Return the `document` to compare, and a `second` file that takes the broker's place."""
    kind, _, number = request.POST.get("source", _FILE).partition(":")
    if kind == _FILE:
        if "file" not in request.FILES:
            raise DefinitionsError("Choose a definitions file.")
        names = {"document": "file", "second": "second"}
        return {key: _read_file(request, name) for key, name in names.items() if name in request.FILES}
    if kind == _BROKER:
        return {"document": acting.export(actor, broker_or_404(actor.rights, _parse_id(number)), vhost)}
    return {"document": acting.open_backup(actor, broker, _parse_id(number))}


def _read_file(request: HttpRequest, name: str) -> dict[str, Any]:
    file: Any = request.FILES[name]
    try:
        return acting.read_file(file.read(acting.MAX_FILE_BYTES + 1))
    except DefinitionsError as error:
        raise DefinitionsError(f"{file.name}: {error}") from error


def _parse_id(number: str) -> int:
    if not number.isascii() or not number.isdecimal():
        raise Http404("There is no such backup or broker.")
    return int(number[:18])


def _page_url(broker: Broker, vhost: str) -> str:
    return f"{reverse('pages:definitions', args=[broker.pk])}?{urlencode({'vhost': vhost})}"


@never_cache
@require_safe
def export(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Download the definitions of a vhost or of the whole broker, or a nightly `backup`."""
    actor = by_request(request)
    broker = broker_or_404(actor.rights, broker_id)
    backup = request.GET.get("backup")
    try:
        if backup is None:
            document = acting.export(actor, broker, request.GET.get("vhost", ""))
        else:
            document = acting.open_backup(actor, broker, _parse_id(backup))
    except ActRefusedError as error:
        status = HTTPStatus.BAD_GATEWAY if backup is None else HTTPStatus.NOT_FOUND
        return HttpResponse(str(error), status=status, content_type="text/plain; charset=utf-8")
    if backup is None:
        name = _file_name(broker.name, request.GET.get("vhost", ""), timezone.now())
    else:
        name = _file_name(broker.name, "", DefinitionsCopy.objects.defer("sealed").get(pk=_parse_id(backup)).made)
    return download(json.dumps(document, indent=2, ensure_ascii=False), "application/json", name)


def _file_name(broker: str, vhost: str, at: dt.datetime) -> str:
    """Return `definitions-BROKER-VHOST-DATE.json`, with only characters that are safe in a header and a file name."""
    scope = {"": "all-vhosts", "/": "default-vhost"}.get(vhost, vhost)
    parts = (re.sub(r"[^\w.-]+", "_", name, flags=re.ASCII)[:80] for name in (broker, scope))
    return f"definitions-{'-'.join(parts)}-{timezone.localdate(at)}.json"


@never_cache
@require_http_methods(["GET", "POST"])
def import_job(request: HttpRequest, broker_id: int, job_id: int) -> HttpResponse:
    """Show the progress of a large import. A POST cancels it."""
    actor = by_request(request)
    broker = broker_or_404(actor.rights, broker_id)
    job = importing.job_or_404(actor, broker, job_id)
    if request.method == "POST":
        try:
            jobs.cancel(job.pk)
        except jobs.EndedError as error:
            messages.warning(request, error.sentence)
        return redirect(request.path)
    context = {
        "broker": broker,
        "job": job,
        "total": job.params["total"],
        "tried": (sent := job.counts.get("sent", 0)),
        "failed": job.progress.get("failures", []),
        "may": True,
        "undoable": not job.is_live and sent > 0,
        "back": _page_url(broker, job.params["vhost"]),
    }
    return render(request, "operations/job.html", context)


urlpatterns: list[URLPattern] = [
    path("brokers/<id:broker_id>/definitions", definitions, name="definitions"),
    path("brokers/<id:broker_id>/definitions/export", export, name="definitions_export"),
    path("brokers/<id:broker_id>/definitions/imports/<id:job_id>", import_job, name="definitions_import"),
]
