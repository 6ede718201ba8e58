"""The dialog that previews and publishes a file of messages.

The browser uploads the file for the preview and again to publish it, so Warren doesn't store it in between.
"""

import hashlib
from dataclasses import replace
from http import HTTPStatus
from typing import Any, Final

from django.contrib import messages
from django.http import HttpRequest, HttpResponse
from django.shortcuts import get_object_or_404, redirect, render
from django.urls import path, reverse
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_http_methods

from brokers.core.large_tables import match_unindexed
from brokers.core.text_encoding import FileError
from brokers.core.units.plurals import format_message_count
from brokers.jobs.models import LIVE, Job, JobState
from brokers.messages.files.read import check_file_size
from brokers.messages.sending.publishing.publisher import PublishStatus
from dashboard.accounts.audit import ActionRefusedError, get_request_actor
from dashboard.accounts.guards import get_broker_or_404, require_permission, require_vhost_access
from dashboard.accounts.rights import ANY_QUEUE, Permission
from dashboard.common.confirmations.contract import (
    ConfirmationRequiredError,
    Consent,
    require_confirmation,
)
from dashboard.common.confirmations.preview import DestructiveAction, Preview
from dashboard.common.confirmations.views import create_confirmation_prompt
from dashboard.common.failures import convert_broker_errors
from dashboard.messages.actions import publish_job
from dashboard.messages.actions.publish_file import PublishTarget, check_file
from dashboard.messages.forms.publish import MAX_FILE_BYTES, PublishFileForm
from dashboard.messages.queries.publish.file_preview import build_file_preview
from dashboard.messages.queries.replays.replay_targets import list_target_queue_names
from dashboard.messages.views.publish import get_back_url, get_broker_and_vhost

_STATUS_LABELS: Final = {
    PublishStatus.ROUTED: "Routed",
    PublishStatus.UNROUTABLE: "Unroutable",
    PublishStatus.REFUSED: "Rejected",
    PublishStatus.UNCONFIRMED: "Unconfirmed",
}


@require_http_methods(["GET", "POST"])
def publish_file_page(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Show the form. A POST previews the file, or publishes it if the request has the preview's token."""
    broker, vhost = get_broker_and_vhost(request, broker_id)
    actor = get_request_actor(request)
    require_permission(actor.rights, Permission.REPLAY, broker, vhost, ANY_QUEUE)
    is_post = request.method == "POST"
    form = PublishFileForm(request.POST, request.FILES) if is_post else PublishFileForm(initial=request.GET.dict())
    context = {"broker": broker, "vhost": vhost, "form": form, "back_url": get_back_url(request, broker, vhost)}
    if form.is_valid():
        exchange, key = form.route
        target = PublishTarget(broker, vhost, exchange, key or None)
        try:
            result = _preview_or_publish(request, target, form.cleaned_data["file"])
        except (FileError, ActionRefusedError) as error:
            form.add_error("file" if isinstance(error, FileError) else None, f"{error} Nothing was published.")
        else:
            if isinstance(result, Job):
                return redirect(reverse("pages:publish_job", args=[broker.pk, result.pk], query=request.GET))
            context |= result
    is_upload = match_unindexed("kind", publish_job.KIND) & match_unindexed("broker", broker.pk)
    context["jobs"] = Job.objects.filter(is_upload, state__in=LIVE, params__vhost=vhost)
    context["queues"] = list_target_queue_names(broker.pk, vhost)
    status = HTTPStatus.UNPROCESSABLE_ENTITY if form.errors else HTTPStatus.OK
    return render(request, "messages/publish_file.html", context, status=status)


def _preview_or_publish(request: HttpRequest, target: PublishTarget, upload: Any) -> Job | dict[str, Any]:
    """Start the job if the posted token confirms this file and target. Otherwise, return the context for a preview."""
    actor = get_request_actor(request)
    consent = Consent(request.POST.get("token", ""), include_new="include_new" in request.POST)
    check_file_size(upload.size, MAX_FILE_BYTES)
    digest = hashlib.file_digest(upload.file, "sha256").hexdigest()
    upload.seek(0)
    # The single-use token keeps a repeated request from publishing duplicates. The job checks what it allows.
    parameters = ["file", digest, target.vhost, target.exchange, target.key]
    confirmation = Preview(DestructiveAction.PUBLISH, (target.broker,), parameters, "Publish a file", always=True)
    try:
        allowance = require_confirmation(actor, confirmation, consent)
    except ConfirmationRequiredError as error:
        notice = error.reason
    else:
        return publish_job.start_publish_job(actor, target, upload, MAX_FILE_BYTES, allowance)
    entries = check_file(actor, target, upload, MAX_FILE_BYTES)
    with convert_broker_errors(actor.rights, target.broker):
        preview = build_file_preview(target.broker, target.vhost, target.exchange, entries)
    if not preview.count:
        raise FileError("The file contains no messages.")
    prompt = create_confirmation_prompt(request, replace(confirmation, losses=preview.losses))
    return {"preview": preview, "notice": notice, "token": prompt.token, "prompt": prompt if preview.losses else None}


@require_http_methods(["GET", "POST"])
def publish_job_page(request: HttpRequest, broker_id: int, job_id: int) -> HttpResponse:
    """Show the job's progress or outcome. A POST cancels the job."""
    rights = get_request_actor(request).rights
    broker = get_broker_or_404(rights, broker_id)
    job = get_object_or_404(Job, pk=job_id, kind=publish_job.KIND, broker=broker)
    vhost = job.params["vhost"]
    require_vhost_access(rights, broker, vhost)
    require_permission(
        rights, Permission.REPLAY, broker, vhost, publish_job.get_queue_for_permission_check(rights, job)
    )
    if request.method == "POST":
        try:
            publish_job.stop_publish_job(get_request_actor(request), job)
        except ActionRefusedError as error:
            messages.warning(request, str(error))
        return redirect(request.get_full_path())
    context = _describe_job(job)
    if job.params["whole"] and not rights.can_see_whole_broker(broker.pk):
        # These texts can reveal the broker's URL and users.
        context["outcome"] = replace(context["outcome"], failures=[], error="")
    context |= {"broker": broker, "back_url": get_back_url(request, broker, vhost)}
    return render(request, "messages/publish_file_outcome.html", context)


def _describe_job(job: Job) -> dict[str, Any]:
    outcome = publish_job.load_outcome(job)
    if job.state == JobState.FAILED and not outcome.error:
        outcome.error = job.detail
    if not job.is_live:
        outcome.counts[PublishStatus.UNCONFIRMED] += job.progress.get("in_flight", 0)
    sent = outcome.counts.total()
    counts = {label: outcome.counts[status] for status, label in _STATUS_LABELS.items()}
    counts["Remaining" if job.is_live else "Not sent"] = outcome.total - sent
    share = "" if outcome.is_success else f"{outcome.counts[PublishStatus.ROUTED]:,} of "
    return {
        "job": job,
        "outcome": outcome,
        "sent": sent,
        "summary": f"Published and routed {share}{format_message_count(outcome.total)}.",
        "is_stopped": job.state == JobState.CANCELLED and sent < outcome.total,
        "facts": _describe_target(job) + [(label, f"{count:,}") for label, count in counts.items() if count],
    }


def _describe_target(job: Job) -> list[tuple[str, str]]:
    exchange = job.params["exchange"]
    key = job.params.get("key")
    if key and not exchange:
        return [("Queue", key)]
    return [("Exchange", exchange or "(default)"), ("Routing key", key or "Each message’s own key")]


urlpatterns: list[URLPattern] = [
    path("brokers/<id:broker_id>/publish/file", publish_file_page, name="publish_file"),
    path("brokers/<id:broker_id>/publish/file/<id:job_id>", publish_job_page, name="publish_job"),
]
