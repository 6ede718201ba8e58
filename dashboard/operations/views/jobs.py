"""The page that shows the progress and failures of a background job, such as a bulk operation or an undo."""

from django.contrib import messages
from django.http import Http404, HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_http_methods

from brokers.jobs import services as jobs
from brokers.jobs.models import Job
from brokers.rabbitmq.operations.table import OPERATIONS
from dashboard.accounts.guards import RefusedError, get_broker_or_404, require_vhost_access
from dashboard.accounts.operation_permissions import can_run_operation
from dashboard.accounts.rights import get_request_rights
from dashboard.accounts.undo_log import has_undo
from dashboard.core.responses import sanitize_local_path
from dashboard.operations.actions import batch_operations, undo


@require_http_methods(["GET", "POST"])
def operation_job_page(request: HttpRequest, broker_id: int, job_id: int) -> HttpResponse:
    """Show a job's progress. A POST cancels the job."""
    rights = get_request_rights(request)
    broker = get_broker_or_404(rights, broker_id)
    job = Job.objects.filter(pk=job_id, kind__in=(batch_operations.KIND, undo.KIND), broker=broker).first()
    if job is None:
        raise Http404("There is no such job.")
    if job.params["vhost"]:
        require_vhost_access(rights, broker, job.params["vhost"])
    elif not rights.can_see_whole_broker(broker.pk):
        raise Http404("There is no such job.")
    operation = OPERATIONS[job.params["operation"]]
    names = [name for _, name, _ in job.team_queues or ()] or [None]
    allowed = all(can_run_operation(rights, operation, broker.pk, job.params["vhost"], name) for name in names)
    if request.method == "POST":
        if not allowed:
            raise RefusedError("Canceling this job requires the same permission as starting it.")
        try:
            jobs.cancel_job(job.pk)
        except jobs.JobEndedError as error:
            messages.warning(request, error.detail)
        return redirect(request.get_full_path())
    context = {
        "broker": broker,
        "job": job,
        "total": job.params.get("total") or len(job.params["every"]),
        "tried": sum(job.counts.get(name, 0) for name in ("done", "gone", "failed")),
        "failed": job.progress.get("failed", []),
        "undoable": allowed and not job.is_live and has_undo(job.audit_id or 0),
        "may": allowed,
        "back": sanitize_local_path(request.GET.get("back", "")),
    }
    return render(request, "operations/job.html", context)


urlpatterns: list[URLPattern] = [
    path("brokers/<id:broker_id>/operations/jobs/<id:job_id>", operation_job_page, name="operation_job")
]
