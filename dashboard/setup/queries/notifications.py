"""Whether notifications arrive, and link back to Warren."""

from django.conf import settings
from django.urls import reverse

from brokers.alerts.models import Channel
from brokers.core.text import formats
from brokers.notifications.text.public_url import load_public_url
from brokers.teams.routing import ProblemRouter
from dashboard.problems.system.channels import list_enabled_channels
from dashboard.setup.queries.check import Button, Check


def check_channels() -> list[Check]:
    """One channel must have delivered with its current settings, and receive the problems that no team owns."""
    channels = list_enabled_channels()
    if not channels:
        add = Button("Add channel", reverse("pages:alert_channel_new"))
        return [Check("Nobody is notified about problems.", buttons=(add,))]
    general = ProblemRouter(channels).catch_all
    if not general:
        text = "No channel receives the problems that Warren detects. Enable them in a channel’s settings."
        if any(channel.problems for channel in channels):
            text = "No channel receives the problems that no team owns. Choose a fallback channel."
        return [Check(text, buttons=(Button("Edit channels", reverse("pages:alert_channels")),))]
    checks = [_check_channel(channel) for channel in general]
    return [check for check in checks if check.is_done][:1] or checks


def _check_channel(channel: Channel) -> Check:
    url = reverse("pages:alert_channel_test", args=[channel.pk], query={"next": reverse("pages:setup")})
    test = Button("Send test", url, "post")
    if channel.last_error:
        edit = Button("Edit channel", reverse("pages:alert_channel", args=[channel.pk]))
        return Check(channel.last_error, subject=channel.name, buttons=(edit, test))
    # Saving a channel clears the error of a failed test.
    if channel.last_ms is None or channel.last_ms < channel.changed_ms:
        return Check("Nothing sent since the channel was saved.", subject=channel.name, buttons=(test,))
    text = f"Last delivery {formats.format_time_of_day(channel.last_ms)}."
    return Check(text, is_done=True, subject=channel.name, buttons=(test,))


def check_public_url() -> list[Check]:
    url = load_public_url()
    if settings.PUBLIC_URL:
        return [Check(f"Notifications link to {url}, from WARREN_TRUSTED_ORIGINS.", is_done=True)]
    button = Button("Change…" if url else "Confirm URL…", reverse("pages:setup_public_url"), "dialog")
    text = f"Notifications link to {url}." if url else "Notifications have no link to Warren."
    return [Check(text, is_done=bool(url), buttons=(button,))]
