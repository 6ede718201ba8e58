"""The settings for the archive and the undo copies."""

from django.contrib import messages
from django.http import HttpRequest, HttpResponse
from django.shortcuts import redirect
from django.urls import reverse

from brokers.core.text.formats import format_size
from brokers.core.units.plurals import format_message_count
from brokers.messages.store.space import Space, describe_largest_queue
from dashboard.accounts.audit import get_request_actor
from dashboard.common.confirmations.contract import ConfirmationRequiredError
from dashboard.common.confirmations.views import parse_posted_confirmation, render_confirmation_page
from dashboard.messages.actions.storage import change_storage_settings, preview_storage_change
from dashboard.messages.forms.storage import StorageForm
from dashboard.messages.queries.storage import load_storage_status


def build_storage_context(form: StorageForm) -> dict[str, object]:
    storage = load_storage_status()
    return {
        "storage_form": form,
        "storage": storage,
        "archive_usage": _describe_usage(storage.archive),
        "largest_queue": "" if storage.archive.free_bytes else describe_largest_queue(),
        "undo_usage": _describe_usage(storage.undo),
    }


def confirm_and_save_storage(request: HttpRequest, form: StorageForm) -> HttpResponse:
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
