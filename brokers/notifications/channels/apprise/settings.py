"""Settings for an Apprise channel."""

from collections.abc import Hashable
from typing import Annotated

from msgspec import Meta

from brokers.notifications.channels.apprise.services import SERVICES, build_apprise_client, get_service_scheme
from brokers.notifications.channels.base import Settings


class Service(Settings, frozen=True, kw_only=True):
    """The settings of an Apprise channel: a service URL that includes the access tokens."""

    url: Annotated[
        str,
        Meta(
            title="URL",
            description="For Slack, Teams, Discord or Google Chat, enter the webhook URL. For other services, enter "
            "an Apprise URL, such as pagerduty://KEY, jira://KEY, opsgenie://KEY, tgram://BOT/CHAT or "
            "pover://USER@TOKEN.",
            max_length=4000,
            extra={"secret": True},
        ),
    ]


def validate_settings(service: Service) -> dict[str, str]:
    """Return an error message for the URL field if it is invalid."""
    if not service.url:
        return {"url": "Enter a URL."}
    scheme = get_service_scheme(service.url)
    if not scheme:
        names = ", ".join(service.name for service in SERVICES.values())
        return {"url": f"Enter a URL for {names}. For your own server, use a webhook or email."}
    if build_apprise_client(service.url) is None:
        return {"url": f"This {SERVICES[scheme].name} URL is incomplete. Copy the whole URL, including its tokens."}
    return {}


def get_destination_of_secrets(service: Service) -> Hashable:
    """Return the service's URL, which determines where the tokens in it are sent."""
    return service.url


def describe_destination(service: Service) -> str:
    """Return the service's display name."""
    return SERVICES[get_service_scheme(service.url)].name
