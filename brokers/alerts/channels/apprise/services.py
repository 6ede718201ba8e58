"""Which services notifications may go to by Apprise, and Apprise's objects for them."""

from __future__ import annotations

import re
from importlib import import_module
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import parse_qs, quote, urlencode, urlsplit

from django.conf import settings

from brokers.alerts.message import Message, incident_of


class KnownService(NamedTuple):
    """One service: its name, and where Apprise has it.

    `refuses_long_texts`: it takes no text longer than Apprise's `body_maxlen`, so that longer ones are cut.
    """

    name: str
    module: str
    plugin: str
    refuses_long_texts: bool = True


# By the scheme of Apprise's addresses. Nobody who enters one can choose the host; of Teams' workflows it is checked.
SERVICES = {
    "slack": KnownService("Slack", "slack", "NotifySlack"),
    # It takes 28 kB, of which Apprise would use 1,000 characters.
    "workflows": KnownService("Microsoft Teams", "workflows", "NotifyWorkflows", refuses_long_texts=False),
    "pagerduty": KnownService("PagerDuty", "pagerduty", "NotifyPagerDuty"),
    "opsgenie": KnownService("Opsgenie", "opsgenie", "NotifyOpsgenie"),
    "tgram": KnownService("Telegram", "telegram", "NotifyTelegram"),
    "discord": KnownService("Discord", "discord", "NotifyDiscord"),
    "pover": KnownService("Pushover", "pushover", "NotifyPushover"),
    "gchat": KnownService("Google Chat", "google_chat", "NotifyGoogleChat"),
    "webex": KnownService("Webex", "webexteams", "NotifyWebexTeams"),
}
# What the name of an incident is called in Apprise's addresses, of services that keep incidents.
_INCIDENTS = {"pagerduty": "dedup", "opsgenie": "alias"}
_PRIORITIES = {"critical": "P1", "warning": "P3"}
_TEAMS = re.compile(r"[a-z0-9.-]+\.(logic\.azure\.com|api\.powerplatform\.com)")
# Addresses as the services show them, which Apprise reads too.
_THEIR_OWN = {
    "hooks.slack.com": "slack",
    "discord.com": "discord",
    "discordapp.com": "discord",
    "chat.googleapis.com": "gchat",
    "api.ciscospark.com": "webex",
    "webexapis.com": "webex",
}


def service_of(url: str) -> str:
    """Return the scheme of the service that an address leads to; empty where it is none of SERVICES."""
    scheme = url.partition("://")[0].lower()
    if scheme not in {"https", "workflows"}:
        return scheme if scheme in SERVICES else ""
    try:
        parts = urlsplit(url)
        host, port = (parts.hostname or "").lower(), parts.port
    except ValueError:
        return ""
    if port not in {None, 443}:
        return ""
    return "workflows" if _TEAMS.fullmatch(host) else _THEIR_OWN.get(host, "") if scheme == "https" else ""


def incidents_of(url: str, message: Message) -> tuple[str, ...]:
    """Return the names of the incidents that a message opens or closes at a service.

    There are none where an end leaves them open, since other objects still fire. It is one empty name where the service
    keeps no incidents, or the address itself names one.
    """
    parameter = _INCIDENTS.get(service_of(url))
    if parameter is None or parameter in parse_qs(urlsplit(url).query):
        return ("",)
    if message.still and not (message.recipients or message.incidents):
        return ()
    # No end follows a test or the report of a failing channel, and the next one is to call somebody again.
    unnamed = incident_of(message.rule, message.broker) if message.rule else f"{message.title} ({message.at_ms})"
    return message.recipients or message.incidents or (unnamed,)


def open_service(url: str, message: Message | None = None, incident: str = "") -> Any:
    """Return Apprise with the one service of an address, None where Apprise can't read the address.

    `incident` is one of `incidents_of` the message.
    """
    # Importing is slow: load Apprise only when it is used, and only one of its 200 plugins.
    import apprise  # noqa: PLC0415

    service = SERVICES[service_of(url)]
    plugin = getattr(import_module(f"apprise.plugins.{service.module}"), service.plugin)
    url = _with_incident(url, message, incident) if message else url
    asset = apprise.AppriseAsset(
        app_id="Warren",
        app_desc="Warren",
        app_url="",
        image_url_mask="",
        http_redirects=False,
        storage_path=str(Path(settings.WARREN_DATA_DIR) / "apprise"),
    )
    read = plugin.parse_native_url(url) if url.startswith("https:") else plugin.parse_url(url)
    if read is None:
        return None
    if service.plugin == "NotifyPagerDuty" and not read.get("integrationkey"):
        # Events need no token, which Apprise asks for.
        read["integrationkey"] = read["apikey"]
    overflow = "truncate" if service.refuses_long_texts else "upstream"
    try:
        notifier = plugin(**{"overflow": overflow, **read, "asset": asset, "redirect": False})
    except TypeError:  # Apprise's way to say that a token is missing
        return None
    client = apprise.Apprise(asset=asset)
    client.add(notifier)
    return client


def _with_incident(url: str, message: Message, incident: str) -> str:
    parameters = {
        "pagerduty": {
            "action": "map",
            "dedup": incident,
            "source": message.broker or "Warren",
            # The link in the text may be cut off.
            "click": message.link,
        },
        # Apprise would add a notice to an alert that is there, and send nothing where there is none.
        "opsgenie": {"alias": incident, ":info": "new", "priority": _PRIORITIES.get(message.severity, "P5")},
    }.get(service_of(url), {})
    query = parse_qs(urlsplit(url).query)
    more = urlencode({name: text for name, text in parameters.items() if text and name not in query}, quote_via=quote)
    return f"{url}{'&' if '?' in url else '?'}{more}" if more else url
