"""The settings page for the archive and the undo copies."""

from __future__ import annotations

from http import HTTPStatus

from django.contrib import messages
from django.forms import model_to_dict
from django.http import HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_http_methods

from brokers.messages.archive.space import Space, load_settings
from brokers.text.formats import format_size
from brokers.units.plurals import format_message_count
from dashboard.accounts.audit import get_request_actor
from dashboard.accounts.guards import require_global_admin
from dashboard.common.confirmations.contract import ConfirmationRequiredError
from dashboard.common.confirmations.views import parse_posted_confirmation, render_confirmation_page
from dashboard.messages.actions.storage import change_storage_settings, preview_storage_change
from dashboard.messages.forms.storage import StorageForm
from dashboard.messages.queries.storage import load_storage_status


@require_http_methods(["GET", "POST"])
@require_global_admin
def storage_page(request: HttpRequest) -> HttpResponse:
    form = StorageForm(request.POST if request.method == "POST" else None, initial=model_to_dict(load_settings()))
    if form.is_valid():
        return _confirm_and_save(request, form)
    storage = load_storage_status()
    context = {
        "form": form,
        "storage": storage,
        "archive_usage": _describe_usage(storage.archive),
        "undo_usage": _describe_usage(storage.undo),
    }
    status = HTTPStatus.UNPROCESSABLE_ENTITY if form.is_bound else HTTPStatus.OK
    return render(request, "messages/storage.html", context, status=status)


def _confirm_and_save(request: HttpRequest, form: StorageForm) -> HttpResponse:
    actor = get_request_actor(request)
    consent = parse_posted_confirmation(request)
    if not consent.token and (preview := preview_storage_change(actor, form.cleaned_data)).needs_confirmation:
        return render_confirmation_page(request, preview, request.path)
    try:
        change_storage_settings(actor, form.cleaned_data, consent)
    except ConfirmationRequiredError as error:
        return render_confirmation_page(request, error, request.path)
    messages.success(request, "Saved the storage settings.")
    return redirect("pages:message_storage")


def _describe_usage(space: Space) -> str:
    used = f"{format_size(space.used_bytes)} of {format_size(space.limit_bytes)} used"
    disk = f" The disk has space for only {format_size(space.free_bytes)} more." if space.is_limited_by_disk else ""
    return f"{used} by {format_message_count(space.messages)}.{disk}"


urlpatterns: list[URLPattern] = [path("settings/message-storage", storage_page, name="message_storage")]
