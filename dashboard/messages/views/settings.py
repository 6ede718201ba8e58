"""Settings › Messages: automatic scans, storage, masking and decoding."""

from http import HTTPStatus

from django.forms import model_to_dict
from django.http import HttpRequest, HttpResponse
from django.shortcuts import render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_http_methods

from brokers.messages.store.space import load_settings
from dashboard.accounts.guards import require_global_admin
from dashboard.messages.forms.content import MaskingTestForm
from dashboard.messages.forms.storage import StorageForm
from dashboard.messages.views.auto_scans import build_auto_scans_context
from dashboard.messages.views.content_settings import build_decoding_context, build_masking_context
from dashboard.messages.views.storage import build_storage_context, confirm_and_save_storage


@require_http_methods(["GET", "POST"])
@require_global_admin
def settings_page(request: HttpRequest) -> HttpResponse:
    """A POST either tests the masking rules on a sample, or saves the storage settings."""
    is_masking_test = "sample" in request.POST
    is_storage_change = request.method == "POST" and not is_masking_test
    storage_form = StorageForm(request.POST if is_storage_change else None, initial=model_to_dict(load_settings()))
    if storage_form.is_valid():
        return confirm_and_save_storage(request, storage_form)
    context = {
        **build_auto_scans_context(request),
        **build_storage_context(storage_form),
        **build_masking_context(MaskingTestForm(request.POST if is_masking_test else None)),
        **build_decoding_context(),
    }
    status = HTTPStatus.UNPROCESSABLE_ENTITY if is_storage_change else HTTPStatus.OK
    return render(request, "messages/settings.html", context, status=status)


urlpatterns: list[URLPattern] = [path("settings/messages", settings_page, name="message_settings")]
