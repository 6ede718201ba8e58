"""Views that add and remove the sidebar's favorites and saved views.

Each returns the updated sidebar fragment, or a plain-text error.
"""

from typing import cast

from django.forms import Form
from django.http import HttpRequest, HttpResponse
from django.shortcuts import render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_POST

from dashboard.accounts import pins
from dashboard.accounts.guards import get_broker_or_404
from dashboard.accounts.models import Pin, User
from dashboard.accounts.rights import get_request_rights
from dashboard.shell.forms import FavoriteForm, SavedViewForm


@require_POST
def set_favorite(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Add or remove a favorite. The request says which instead of toggling, so sending it twice is harmless."""
    rights = get_request_rights(request)
    broker = get_broker_or_404(rights, broker_id)
    form = FavoriteForm(request.POST)
    if not form.is_valid():
        return _build_error_response(_get_first_error(form))
    target = {field: form.cleaned_data[field] for field in ("kind", "vhost", "name")}
    try:
        if form.cleaned_data["favorite"]:
            pins.add_favorite(_get_current_member(request), rights, broker=broker, **target)
        else:
            Pin.objects.filter(user=_get_current_member(request), broker=broker, **target).delete()
    except pins.PinError as error:
        return _build_error_response(str(error))
    return render(request, "shell/pins.html")


@require_POST
def save_view(request: HttpRequest) -> HttpResponse:
    form = SavedViewForm(request.POST)
    if not form.is_valid():
        return _build_error_response(_get_first_error(form))
    try:
        pins.save_view(_get_current_member(request), get_request_rights(request), **form.cleaned_data)
    except pins.PinError as error:
        return _build_error_response(str(error))
    return render(request, "shell/pins.html")


@require_POST
def remove_favorite_or_saved_view(request: HttpRequest, pin_id: int) -> HttpResponse:
    Pin.objects.filter(user=_get_current_member(request), pk=pin_id).delete()
    return render(request, "shell/pins.html")


def _get_current_member(request: HttpRequest) -> User:
    return cast("User", request.user)


def _get_first_error(form: Form) -> str:
    return str(next(iter(form.errors.values()))[0])


def _build_error_response(message: str) -> HttpResponse:
    return HttpResponse(message, content_type="text/plain; charset=utf-8", status=422)


urlpatterns: list[URLPattern] = [
    path("brokers/<id:broker_id>/favorite", set_favorite, name="favorite"),
    path("views", save_view, name="save_view"),
    path("pins/<id:pin_id>/remove", remove_favorite_or_saved_view, name="remove_pin"),
]
