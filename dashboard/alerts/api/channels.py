"""API endpoints for notification channels.

They require the administrator role on all brokers, because channel URLs can contain secrets.
"""

from http import HTTPStatus
from typing import Any

from django.http import Http404, HttpRequest, HttpResponse
from ninja import Query, Router, Status

from brokers.alerts.models import Channel
from brokers.notifications.channels.form import FormError
from brokers.notifications.channels.services import list_saved_channel_warnings
from brokers.notifications.text.public_url import load_link_origin
from dashboard.accounts.api.auth import get_api_actor, get_api_rights
from dashboard.accounts.guards import require_role
from dashboard.accounts.rights import Role
from dashboard.alerts.actions import channels as acting
from dashboard.alerts.api.schemas import (
    ChannelChange,
    ChannelItem,
    ChannelTest,
    NewChannel,
    SavedChannel,
    serialize_channel,
)
from dashboard.core.api.errors import ProblemError
from dashboard.core.api.schemas import Page, PageQuery, build_page
from dashboard.core.config.base_path import API_ROOT

router = Router(tags=["alerts"])


@router.get(
    "/alerts/channels", operation_id="list_channels", response=Page[ChannelItem], summary="List notification channels"
)
def list_channels(request: HttpRequest, query: Query[PageQuery]) -> dict[str, Any]:
    """List notification channels, sorted by name, with the result of each channel's last delivery."""
    require_role(get_api_rights(request), Role.ADMINISTRATOR)
    channels = list(Channel.objects.order_by("name"))
    return build_page(request, query, list(map(serialize_channel, channels[query.page_slice])), len(channels))


@router.post(
    "/alerts/channels", operation_id="add_channel", response={201: SavedChannel}, summary="Add a notification channel"
)
def add_channel(request: HttpRequest, response: HttpResponse, body: NewChannel) -> Status[SavedChannel]:
    """Add a notification channel. Warren connects to its receiver without notifying anyone, which can take 10 seconds.

    The channel is saved even if that fails: see `warnings`. To send a notification, call its `/test` endpoint.
    """
    columns = body.model_dump(exclude_none=True, exclude={"name", "kind", "settings"}, mode="json")
    try:
        channel = acting.save_channel(get_api_actor(request), body.name, body.kind, body.settings, columns)
    except FormError as error:
        raise ProblemError(422, errors=error.problems) from error
    response.headers["Location"] = f"{API_ROOT}/alerts/channels/{channel.pk}"
    return Status(HTTPStatus.CREATED, _serialize_saved_channel(channel))


@router.get(
    "/alerts/channels/{id:channel_id}",
    operation_id="get_channel",
    response=ChannelItem,
    summary="Get a notification channel",
)
def get_channel(request: HttpRequest, channel_id: int) -> ChannelItem:
    """Return a notification channel."""
    return serialize_channel(_get_channel_or_404(request, channel_id))


@router.patch(
    "/alerts/channels/{id:channel_id}",
    operation_id="change_channel",
    response=SavedChannel,
    summary="Update a notification channel",
)
def change_channel(request: HttpRequest, channel_id: int, body: ChannelChange) -> SavedChannel:
    """Update a notification channel. If you change where it sends notifications, you must also provide its secrets
    again. New settings are checked as for a new channel.
    """
    channel = _get_channel_or_404(request, channel_id)
    columns = body.model_dump(exclude_none=True, exclude={"name", "settings"}, mode="json")
    name = body.name or channel.name
    try:
        channel = acting.save_channel(get_api_actor(request), name, channel.kind, body.settings, columns, channel)
    except FormError as error:
        raise ProblemError(422, errors=error.problems) from error
    return _serialize_saved_channel(channel)


@router.delete(
    "/alerts/channels/{id:channel_id}",
    operation_id="delete_channel",
    response={204: None},
    summary="Delete a notification channel",
)
def delete_channel(request: HttpRequest, channel_id: int) -> Status[None]:
    """Delete a notification channel. This fails if a rule or team still uses the channel."""
    acting.delete_channel(get_api_actor(request), _get_channel_or_404(request, channel_id))
    return Status(HTTPStatus.NO_CONTENT, None)


@router.post(
    "/alerts/channels/{id:channel_id}/test",
    operation_id="test_channel",
    response=ChannelTest,
    summary="Send a test notification",
)
def test_channel(request: HttpRequest, channel_id: int) -> ChannelTest:
    """Send a test notification and return the result. This can take 10 seconds, or 40 for email."""
    attempt = acting.send_test_notification(get_api_actor(request), _get_channel_or_404(request, channel_id))
    return ChannelTest(delivered=attempt.is_delivered, says=attempt.detail, has_link=bool(load_link_origin()))


def _get_channel_or_404(request: HttpRequest, channel_id: int) -> Channel:
    require_role(get_api_rights(request), Role.ADMINISTRATOR)
    channel = Channel.objects.filter(pk=channel_id).first()
    if channel is None:
        raise Http404("Channel not found.")
    return channel


def _serialize_saved_channel(channel: Channel) -> SavedChannel:
    return SavedChannel(**dict(serialize_channel(channel)), warnings=list_saved_channel_warnings(channel))
