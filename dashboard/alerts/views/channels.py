"""Settings › Notifications: the channels that deliver alerts."""

from django.contrib import messages
from django.http import Http404, HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path, reverse
from django.urls.resolvers import URLPattern
from django.utils import timezone
from django.views.decorators.debug import sensitive_post_parameters
from django.views.decorators.http import require_http_methods, require_POST, require_safe

from brokers.alerts.models import Channel
from brokers.core import clock
from brokers.notifications.channels.base import Settings
from brokers.notifications.channels.kinds import KINDS
from brokers.notifications.channels.services import get_deprecation_warning, list_saved_channel_warnings
from brokers.notifications.text.public_url import load_link_origin
from dashboard.accounts.audit import ActionRefusedError, get_request_actor
from dashboard.accounts.guards import require_global_admin, require_role
from dashboard.accounts.rights import Role, get_request_rights
from dashboard.alerts.actions import channels as acting
from dashboard.alerts.forms.channel import ChannelForm
from dashboard.alerts.queries.channel_list import list_channel_rows
from dashboard.common.public_url import suggest_public_url
from dashboard.core.responses import redirect_with_full_page_load, sanitize_local_path


@require_safe
def channels_page(request: HttpRequest) -> HttpResponse:
    rights = get_request_rights(request)
    require_role(rights, Role.VIEWER)
    rows = list_channel_rows(timezone.get_current_timezone(), clock.now_ms())
    context = {
        "channels": rows,
        "has_fallback": any(row.channel.fallback and row.channel.enabled for row in rows),
        "has_links": bool(load_link_origin()),
        "may_change": rights.is_global_admin,
    }
    return render(request, "alerts/channels.html", context)


@sensitive_post_parameters()
@require_http_methods(["GET", "HEAD", "POST"])
@require_global_admin
def new_channel(request: HttpRequest) -> HttpResponse:
    """Add a channel of the kind given in the `kind` query parameter."""
    kind = KINDS.get(request.GET.get("kind", "")) or next(iter(KINDS.values()))
    return _handle_channel_form(request, kind, None)


@sensitive_post_parameters()
@require_http_methods(["GET", "HEAD", "POST"])
@require_global_admin
def edit_channel(request: HttpRequest, channel_id: int) -> HttpResponse:
    """Edit a channel. Secrets are never shown, and a blank secret field keeps the stored value."""
    channel = _get_channel_or_404(channel_id)
    return _handle_channel_form(request, KINDS[channel.kind], channel)


@require_POST
@require_global_admin
def send_test_notification(request: HttpRequest, channel_id: int) -> HttpResponse:
    channel = _get_channel_or_404(channel_id)
    attempt = acting.send_test_notification(get_request_actor(request), channel)
    if attempt.is_delivered:
        messages.success(request, f"Sent a test notification to {channel.name}.")
    else:
        messages.warning(request, f"Could not send a test to {channel.name}: {attempt.detail}")
    return redirect(sanitize_local_path(request.GET.get("next", "")) or "pages:alert_channels")


@require_POST
@require_global_admin
def delete_channel(request: HttpRequest, channel_id: int) -> HttpResponse:
    """Delete a channel, unless a rule uses it."""
    channel = _get_channel_or_404(channel_id)
    try:
        acting.delete_channel(get_request_actor(request), channel)
    except ActionRefusedError as error:
        messages.warning(request, str(error))
        return redirect("pages:alert_channel", channel_id)
    return redirect("pages:alert_channels")


def _get_channel_or_404(channel_id: int) -> Channel:
    channel = Channel.objects.filter(pk=channel_id).first()
    if channel is None or channel.kind not in KINDS:
        raise Http404("There is no such channel.")
    return channel


def _handle_channel_form(request: HttpRequest, kind: type[Settings], channel: Channel | None) -> HttpResponse:
    form = ChannelForm(kind, channel, request.POST if request.method == "POST" else None, suggest_public_url(request))
    if form.is_valid() and form.save(get_request_actor(request)) and form.channel:
        if warnings := list_saved_channel_warnings(form.channel):
            messages.warning(request, " ".join(["Saved.", *warnings]))
        return redirect_with_full_page_load(request, reverse("pages:alert_channels"))
    context = {"form": form, "kind": kind, "kinds": KINDS.values(), "channel": channel}
    context["deprecation"] = channel and get_deprecation_warning(channel)
    return render(request, "alerts/channel.html", context, status=422 if form.errors else 200)


urlpatterns: list[URLPattern] = [
    path("settings/notifications", channels_page, name="alert_channels"),
    path("settings/notifications/new", new_channel, name="alert_channel_new"),
    path("settings/notifications/<id:channel_id>", edit_channel, name="alert_channel"),
    path("settings/notifications/<id:channel_id>/test", send_test_notification, name="alert_channel_test"),
    path("settings/notifications/<id:channel_id>/delete", delete_channel, name="alert_channel_delete"),
]
