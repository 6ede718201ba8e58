"""Settings › Messages: automatic scans, storage, masking and decoding."""

from http import HTTPStatus

from django.contrib import messages
from django.forms import model_to_dict
from django.http import HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path, reverse
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_http_methods

from brokers.core.text.formats import format_size
from brokers.core.units.plurals import format_message_count
from brokers.messages.store.space import Space, describe_largest_queue, load_settings
from dashboard.accounts.audit import get_request_actor
from dashboard.accounts.guards import require_global_admin
from dashboard.common.confirmations.contract import ConfirmationRequiredError
from dashboard.common.confirmations.views import parse_posted_confirmation, render_confirmation_page
from dashboard.messages.actions.storage import change_storage_settings, preview_storage_change
from dashboard.messages.forms.content import MaskingTestForm
from dashboard.messages.forms.storage import StorageForm
from dashboard.messages.queries.storage import load_storage_status
from dashboard.messages.views.auto_scans import build_auto_scans_context
from dashboard.messages.views.content_settings import build_decoding_context, build_masking_context


@require_http_methods(["GET", "POST"])
@require_global_admin
def settings_page(request: HttpRequest) -> HttpResponse:
    """A POST either tests the masking rules on a sample, or saves the storage settings."""
    is_masking_test = "sample" in request.POST
    is_storage_change = request.method == "POST" and not is_masking_test
    storage_form = StorageForm(request.POST if is_storage_change else None, initial=model_to_dict(load_settings()))
    if storage_form.is_valid():
        return _confirm_and_save_storage(request, storage_form)
    context = {
        **build_auto_scans_context(request),
        **_build_storage_context(storage_form),
        **build_masking_context(MaskingTestForm(request.POST if is_masking_test else None)),
        **build_decoding_context(),
    }
    status = HTTPStatus.UNPROCESSABLE_ENTITY if is_storage_change else HTTPStatus.OK
    return render(request, "messages/settings.html", context, status=status)


def _build_storage_context(form: StorageForm) -> dict[str, object]:
    storage = load_storage_status()
    return {
        "storage_form": form,
        "storage": storage,
        "archive_usage": _describe_usage(storage.archive),
        "largest_queue": "" if storage.archive.free_bytes else describe_largest_queue(),
        "undo_usage": _describe_usage(storage.undo),
    }


def _confirm_and_save_storage(request: HttpRequest, form: StorageForm) -> HttpResponse:
    back = reverse("pages:message_settings", fragment="storage")
    actor = get_request_actor(request)
    consent = parse_posted_confirmation(request)
    if not consent.token and (preview := preview_storage_change(actor, form.cleaned_data)).needs_confirmation:
        return render_confirmation_page(request, preview, back)
    try:
        change_storage_settings(actor, form.cleaned_data, consent)
    except ConfirmationRequiredError as error:
        return render_confirmation_page(request, error, back)
    messages.success(request, "Saved the storage settings.")
    return redirect(back)


def _describe_usage(space: Space) -> str:
    used = f"{format_size(space.used_bytes)} of {format_size(space.limit_bytes)} used"
    disk = f" The disk has space for only {format_size(space.free_bytes)} more." if space.is_limited_by_disk else ""
    return f"{used} by {format_message_count(space.messages)}.{disk}"


urlpatterns: list[URLPattern] = [path("settings/messages", settings_page, name="message_settings")]
