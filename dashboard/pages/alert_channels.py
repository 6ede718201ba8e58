"""Settings › Notifications: the channels that deliver alerts."""

from __future__ import annotations

from django.conf import settings
from django.contrib import messages
from django.http import Http404, HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path, reverse
from django.urls.resolvers import URLPattern
from django.utils import timezone
from django.views.decorators.cache import never_cache
from django.views.decorators.debug import sensitive_post_parameters
from django.views.decorators.http import require_http_methods, require_POST, require_safe

from brokers import leases
from brokers.alerts.channels.base import ChannelKind
from brokers.alerts.channels.kinds import KINDS
from brokers.alerts.models import Channel
from dashboard.accounts.audit import ActRefusedError, by_request
from dashboard.accounts.guards import administrators_only, require
from dashboard.accounts.rights import Role, rights_for
from dashboard.acting import alerts as acting
from dashboard.forms.alert_channel import ChannelForm
from dashboard.pages.responses import go_to
from dashboard.queries.alerts.lists import channel_rows


@never_cache
@require_safe
def channels_page(request: HttpRequest) -> HttpResponse:
    """List the channels."""
    rights = rights_for(request)
    require(rights, Role.VIEWER)
    context = {
        "channels": channel_rows(timezone.get_current_timezone(), leases.now_ms()),
        "may_change": rights.administers_all,
        "public_url": settings.PUBLIC_URL,
    }
    return render(request, "alerts/channels.html", context)


@never_cache
@sensitive_post_parameters()
@require_http_methods(["GET", "HEAD", "POST"])
@administrators_only
def new_channel(request: HttpRequest) -> HttpResponse:
    """Add a channel of the kind that `kind` names."""
    kind = KINDS.get(request.GET.get("kind", "")) or next(iter(KINDS.values()))
    return _edit(request, kind, None)


@never_cache
@sensitive_post_parameters()
@require_http_methods(["GET", "HEAD", "POST"])
@administrators_only
def edit_channel(request: HttpRequest, channel_id: int) -> HttpResponse:
    """Show and change a channel; secrets are never shown, and stay where they are left blank."""
    channel = _channel(channel_id)
    return _edit(request, KINDS[channel.kind], channel)


@require_POST
@administrators_only
def test_channel(request: HttpRequest, channel_id: int) -> HttpResponse:
    """Send a test and say how it went."""
    channel = _channel(channel_id)
    attempt = acting.test_channel(by_request(request), channel)
    if attempt.is_delivered:
        messages.success(request, f"Sent a test notification to {channel.name}.")
    else:
        messages.warning(request, f"Could not send a test to {channel.name}: {attempt.sentence}")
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


def _edit(request: HttpRequest, kind: ChannelKind, channel: Channel | None) -> HttpResponse:
    form = ChannelForm(kind, channel, request.POST if request.method == "POST" else None)
    if form.is_valid() and form.save(by_request(request)):
        return go_to(request, reverse("pages:alert_channels"))
    context = {"form": form, "kind": kind, "kinds": KINDS.values(), "channel": channel}
    context["public_url"] = settings.PUBLIC_URL
    return render(request, "alerts/channel.html", context, status=422 if form.errors else 200)


urlpatterns: list[URLPattern] = [
    path("settings/notifications", channels_page, name="alert_channels"),
    path("settings/notifications/new", new_channel, name="alert_channel_new"),
    path("settings/notifications/<id:channel_id>", edit_channel, name="alert_channel"),
    path("settings/notifications/<id:channel_id>/test", test_channel, name="alert_channel_test"),
    path("settings/notifications/<id:channel_id>/delete", delete_channel, name="alert_channel_delete"),
]
