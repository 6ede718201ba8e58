"""Lists the supported Apprise services and builds Apprise clients for them."""

import re
from importlib import import_module
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import parse_qs, quote, urlencode, urlsplit

from django.conf import settings

from brokers.notifications.message import Message


class KnownService(NamedTuple):
    """A notification service that Warren supports, and its Apprise plugin.

    `origin` receives the requests for an Apprise URL without a host. `max_length` replaces Apprise's length limit.
    """

    name: str
    module: str
    plugin: str
    origin: str = ""
    max_length: int = 0


# Keyed by Apprise URL scheme. Every host is fixed, except for Teams workflows, whose host is validated.
SERVICES = {
    "slack": KnownService("Slack", "slack", "NotifySlack", "https://hooks.slack.com"),
    # Teams accepts 28 kB of UTF-16, but Apprise would truncate at 1,000 characters.
    "workflows": KnownService("Microsoft Teams", "workflows", "NotifyWorkflows", max_length=12_000),
    "pagerduty": KnownService("PagerDuty", "pagerduty", "NotifyPagerDuty", "https://events.pagerduty.com"),
    "jira": KnownService("Jira Service Management", "jira", "NotifyJira", "https://api.atlassian.com"),
    "opsgenie": KnownService("Opsgenie", "opsgenie", "NotifyOpsgenie", "https://api.opsgenie.com"),
    "tgram": KnownService("Telegram", "telegram", "NotifyTelegram", "https://api.telegram.org"),
    "discord": KnownService("Discord", "discord", "NotifyDiscord", "https://discord.com"),
    "pover": KnownService("Pushover", "pushover", "NotifyPushover", "https://api.pushover.net"),
    "gchat": KnownService("Google Chat", "google_chat", "NotifyGoogleChat", "https://chat.googleapis.com"),
    "webex": KnownService("Webex", "webexteams", "NotifyWebexTeams", "https://api.ciscospark.com"),
}
_EU_ORIGINS = {"pagerduty": "https://events.eu.pagerduty.com", "opsgenie": "https://api.eu.opsgenie.com"}
# The URL parameter that holds the incident key, for services that track incidents.
_INCIDENTS = {"pagerduty": "dedup", "opsgenie": "alias", "jira": "alias"}
_PRIORITIES = {"critical": "P1", "warning": "P3"}
# Microsoft's public and US government clouds. Apprise's own pattern also matches domains that anyone can register.
_TEAMS_DOMAINS = (
    ".logic.azure.com",
    ".logic.azure.us",
    ".api.powerplatform.com",
    ".api.gov.powerplatform.microsoft.us",
    ".api.high.powerplatform.microsoft.us",
    ".api.appsplatform.us",
)
# Hosts of the services' native webhook URLs, which Apprise also accepts.
_THEIR_OWN = {
    "hooks.slack.com": "slack",
    "hooks.slack-gov.com": "slack",
    "discord.com": "discord",
    "discordapp.com": "discord",
    "chat.googleapis.com": "gchat",
    "api.ciscospark.com": "webex",
    "webexapis.com": "webex",
}


def get_service_scheme(url: str) -> str:
    """Return the SERVICES key for a URL, or an empty string if the service is not supported."""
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
    if re.fullmatch(r"[a-z0-9.-]+", host) and host.endswith(_TEAMS_DOMAINS):
        return "workflows"
    return _THEIR_OWN.get(host, "") if scheme == "https" else ""


def find_service_origin(url: str) -> str:
    """Return the origin that receives the notifications for a valid service URL."""
    scheme = get_service_scheme(url)
    if not SERVICES[scheme].origin or url.lower().startswith("https:"):
        return f"https://{urlsplit(url).hostname}"
    return _EU_ORIGINS[scheme] if scheme in _EU_ORIGINS and "region=eu" in url.lower() else SERVICES[scheme].origin


def is_pager(url: str) -> bool:
    return get_service_scheme(url) in _INCIDENTS


def list_incident_keys(url: str, message: Message) -> tuple[str, ...]:
    """Return the keys of the incidents to open or close in a service such as PagerDuty.

    `()` means that nothing is sent, because other alerts are still firing and the incident must stay open. `("",)`
    means no key, because the service doesn't use keys or the URL already contains one.
    """
    parameter = _INCIDENTS.get(get_service_scheme(url))
    if parameter is None or parameter in parse_qs(urlsplit(url).query):
        return ("",)
    if message.still and not (message.recipients or message.incidents):
        return ()
    # Tests are never resolved, so each needs a unique key to page someone again.
    unnamed = f"{message.title} ({message.at_ms})"
    return message.recipients or message.incidents or (unnamed,)


def build_apprise_client(url: str, message: Message | None = None, incident: str = "") -> Any:
    """Return an Apprise client, or None if Apprise can't parse the URL. `incident` is from `list_incident_keys`."""
    # Importing is slow: load Apprise only when it is used, and only one of its 200 plugins.
    import apprise  # noqa: PLC0415

    service = SERVICES[get_service_scheme(url)]
    plugin = getattr(import_module(f"apprise.plugins.{service.module}"), service.plugin)
    # Apprise does this before it calls a plugin, so that `/#ops` is a channel and not a URL fragment.
    url = url.replace("/#", "/%23")
    url = _add_incident_parameters(url, message, incident) if message else url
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
        # Apprise requires an API token, but the Events API doesn't use one.
        read["integrationkey"] = read["apikey"]
    try:
        notifier = plugin(**{"overflow": "truncate", **read, "asset": asset, "redirect": False})
    except TypeError:  # Apprise raises this if a token is missing
        return None
    if service.max_length:
        notifier.body_maxlen = service.max_length
    client = apprise.Apprise(asset=asset)
    client.add(notifier)
    return client


def _add_incident_parameters(url: str, message: Message, incident: str) -> str:
    # Without `:info`, Apprise would add a notice to an existing alert, and send nothing if there is none.
    alert = {"alias": incident, ":info": "new", "priority": _PRIORITIES.get(message.severity, "P5")}
    parameters = {
        "pagerduty": {
            "action": "map",
            "dedup": incident,
            "source": message.broker or "Warren",
            "click": message.link,
        },
        "opsgenie": alert,
        "jira": alert,
    }.get(get_service_scheme(url), {})
    query = parse_qs(urlsplit(url).query)
    more = urlencode({name: text for name, text in parameters.items() if text and name not in query}, quote_via=quote)
    return f"{url}{'&' if '?' in url else '?'}{more}" if more else url
