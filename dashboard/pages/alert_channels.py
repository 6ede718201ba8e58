"""The pages under /alerts/channels: where notifications go."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from django.contrib import messages
from django.http import Http404, HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path, reverse
from django.urls.resolvers import URLPattern
from django.views.decorators.cache import never_cache
from django.views.decorators.debug import sensitive_post_parameters
from django.views.decorators.http import require_http_methods, require_POST

from brokers.alerts.channels.base import ChannelKind, DeliveryError
from brokers.alerts.channels.form import FormError, fields_of
from brokers.alerts.channels.kinds import KINDS
from brokers.alerts.channels.services import shown_settings
from brokers.alerts.models import AlertSeverity, Channel
from dashboard.accounts.audit import ActRefusedError, by_request
from dashboard.accounts.guards import administrators_only
from dashboard.acting import alerts as acting
from dashboard.pages.responses import go_to

# Settings stand apart from the channel's own fields, whatever a kind calls them.
_BEFORE = "s-"


@never_cache
@sensitive_post_parameters()
@require_http_methods(["GET", "HEAD", "POST"])
@administrators_only
def new_channel(request: HttpRequest) -> HttpResponse:
    """Add a channel of the kind that `kind` names."""
    kind = KINDS.get(request.GET.get("kind", "")) or next(iter(KINDS.values()))
    return _save(request, kind, None) if request.method == "POST" else _show(request, kind, None)


@never_cache
@sensitive_post_parameters()
@require_http_methods(["GET", "HEAD", "POST"])
@administrators_only
def edit_channel(request: HttpRequest, channel_id: int) -> HttpResponse:
    """Show and change a channel; secrets are never shown, and stay where they are left blank."""
    channel = _channel(channel_id)
    kind = KINDS[channel.kind]
    return _save(request, kind, channel) if request.method == "POST" else _show(request, kind, channel)


@require_POST
@administrators_only
def test_channel(request: HttpRequest, channel_id: int) -> HttpResponse:
    """Send a test and say how it went."""
    channel = _channel(channel_id)
    attempt = acting.test_channel(by_request(request), channel)
    if attempt.is_delivered:
        messages.success(request, f"The test reached {channel.name}.")
    else:
        messages.warning(request, f"The test did not reach {channel.name}: {attempt.sentence}")
    return redirect("pages:alert_channels")


@require_POST
@administrators_only
def delete_channel(request: HttpRequest, channel_id: int) -> HttpResponse:
    """Delete a channel that no rule names."""
    channel = _channel(channel_id)
    try:
        acting.delete_channel(by_request(request), channel)
    except ActRefusedError as error:
        messages.warning(request, str(error))
        return redirect("pages:alert_channel", channel_id)
    return redirect("pages:alert_channels")


def _channel(channel_id: int) -> Channel:
    channel = Channel.objects.filter(pk=channel_id).first()
    if channel is None or channel.kind not in KINDS:
        raise Http404("There is no such channel.")
    return channel


def _save(request: HttpRequest, kind: ChannelKind, channel: Channel | None) -> HttpResponse:
    post = request.POST
    settings = {field.name: post.get(f"{_BEFORE}{field.name}", "") for field in fields_of(kind)}
    columns: dict[str, object] = {
        "enabled": "enabled" in post,
        "fallback": "fallback" in post,
        "least": post.get("least", AlertSeverity.NOTICE),
    }
    try:
        acting.save_channel(by_request(request), post.get("name", ""), kind.name, settings, columns, channel)
    except FormError as error:
        return _show(request, kind, channel, errors=error.problems, status=422)
    return go_to(request, reverse("pages:alert_channels"))


def _show(
    request: HttpRequest,
    kind: ChannelKind,
    channel: Channel | None,
    *,
    errors: Mapping[str, str] | None = None,
    status: int = 200,
) -> HttpResponse:
    errors, entered = errors or {}, request.POST if request.method == "POST" else None
    fields = []
    stored = _stored(channel)
    for field in fields_of(kind):
        value = stored.get(field.name, field.usual)
        if entered is not None and field.input != "secret":
            value = entered.get(f"{_BEFORE}{field.name}", "")
        fields.append(
            {
                "field": field,
                "name": f"{_BEFORE}{field.name}",
                "value": ", ".join(value) if isinstance(value, list | tuple) else value,
                "kept": field.input == "secret" and field.name in stored and stored[field.name] is None,
                "error": errors.get(field.name, ""),
            }
        )
    # The view's functions changed the row in memory where saving failed.
    name = entered.get("name", "") if entered is not None else channel.name if channel else ""
    context: dict[str, Any] = {
        "kind": kind,
        "kinds": KINDS.values(),
        "channel": channel,
        "name": name,
        "fields": fields,
        "errors": errors,
        "problem": errors.get("settings", "") or errors.get("kind", ""),
        "severities": AlertSeverity.choices,
        "least": entered.get("least") if entered is not None else channel.least if channel else AlertSeverity.NOTICE,
        "enabled": "enabled" in entered if entered is not None else channel.enabled if channel else True,
        "fallback": "fallback" in entered if entered is not None else channel.fallback if channel else _is_first(),
    }
    return render(request, "alerts/channel.html", context, status=status)


def _is_first() -> bool:
    """The first channel takes what rules send without naming one."""
    return not Channel.objects.exists()


def _stored(channel: Channel | None) -> dict[str, object]:
    if channel is None:
        return {}
    try:
        return shown_settings(channel)
    except DeliveryError:
        return {}


urlpatterns: list[URLPattern] = [
    path("alerts/channels/new", new_channel, name="alert_channel_new"),
    path("alerts/channels/<id:channel_id>", edit_channel, name="alert_channel"),
    path("alerts/channels/<id:channel_id>/test", test_channel, name="alert_channel_test"),
    path("alerts/channels/<id:channel_id>/delete", delete_channel, name="alert_channel_delete"),
]
