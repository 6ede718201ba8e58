"""`/alerts/channels`: where notifications go. Administrators of all brokers only, since addresses can hold secrets."""

from __future__ import annotations

from http import HTTPStatus
from typing import Any

from django.http import Http404, HttpRequest, HttpResponse
from ninja import Query, Router, Status

from brokers.alerts.channels.base import DeliveryError
from brokers.alerts.channels.form import FormError
from brokers.alerts.channels.services import shown_settings
from brokers.alerts.models import Channel
from dashboard.accounts.guards import require
from dashboard.accounts.rights import Role
from dashboard.acting import alerts as acting
from dashboard.api.alert_shapes import ChannelChange, ChannelItem, ChannelTest, NewChannel, channel_item
from dashboard.api.auth import actor, rights
from dashboard.api.problems import ProblemError
from dashboard.api.shapes import Page, PageQuery, paged, refuse_unknown

router = Router(tags=["alerts"])


@router.get("/alerts/channels", response=Page[ChannelItem], summary="List notification channels")
def list_channels(request: HttpRequest, query: Query[PageQuery]) -> dict[str, Any]:
    """List notification channels by name, with the result of the last delivery."""
    refuse_unknown(request, PageQuery)
    require(rights(request), Role.ADMINISTRATOR)
    channels = list(Channel.objects.order_by("name"))
    return paged(request, query, [_item(channel) for channel in channels[query.span]], len(channels))


@router.post("/alerts/channels", response={201: ChannelItem}, summary="Add a notification channel")
def add_channel(request: HttpRequest, response: HttpResponse, body: NewChannel) -> Status[ChannelItem]:
    """Add a notification channel. Use `/test` to send a test notification."""
    refuse_unknown(request)
    columns = {"enabled": body.enabled, "fallback": body.fallback, "least": str(body.least)}
    try:
        channel = acting.save_channel(actor(request), body.name, body.kind, body.settings, columns)
    except FormError as error:
        raise ProblemError(422, errors=error.problems) from error
    response.headers["Location"] = f"/api/v1/alerts/channels/{channel.pk}"
    return Status(HTTPStatus.CREATED, _item(channel))


@router.get("/alerts/channels/{id:channel_id}", response=ChannelItem, summary="Get a notification channel")
def get_channel(request: HttpRequest, channel_id: int) -> ChannelItem:
    """Return a notification channel."""
    refuse_unknown(request)
    return _item(_channel(request, channel_id))


@router.patch("/alerts/channels/{id:channel_id}", response=ChannelItem, summary="Update a notification channel")
def change_channel(request: HttpRequest, channel_id: int, body: ChannelChange) -> ChannelItem:
    """Update the fields that you send. If the receiver changes, send the secrets again."""
    refuse_unknown(request)
    channel = _channel(request, channel_id)
    columns = body.model_dump(exclude_none=True, exclude={"name", "settings"}, mode="json")
    name = body.name or channel.name
    try:
        return _item(acting.save_channel(actor(request), name, channel.kind, body.settings, columns, channel))
    except FormError as error:
        raise ProblemError(422, errors=error.problems) from error


@router.delete("/alerts/channels/{id:channel_id}", response={204: None}, summary="Delete a notification channel")
def delete_channel(request: HttpRequest, channel_id: int) -> Status[None]:
    """Delete a notification channel that no rule uses."""
    refuse_unknown(request)
    acting.delete_channel(actor(request), _channel(request, channel_id))
    return Status(HTTPStatus.NO_CONTENT, None)


@router.post("/alerts/channels/{id:channel_id}/test", response=ChannelTest, summary="Send a test notification")
def test_channel(request: HttpRequest, channel_id: int) -> ChannelTest:
    """Send a test notification and return the result. This can take up to 10 seconds."""
    refuse_unknown(request)
    attempt = acting.test_channel(actor(request), _channel(request, channel_id))
    return ChannelTest(delivered=attempt.is_delivered, says=attempt.sentence)


def _channel(request: HttpRequest, channel_id: int) -> Channel:
    require(rights(request), Role.ADMINISTRATOR)
    channel = Channel.objects.filter(pk=channel_id).first()
    if channel is None:
        raise Http404("Channel not found.")
    return channel


def _item(channel: Channel) -> ChannelItem:
    try:
        return channel_item(channel, shown_settings(channel))
    except DeliveryError:  # stored under a key that is gone: `last_error` says so at the next try
        return channel_item(channel, {})
