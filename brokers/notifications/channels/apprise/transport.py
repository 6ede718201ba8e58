"""Sends notifications through Apprise."""

import html
import re
from collections.abc import Callable
from functools import partial
from http import HTTPStatus
from itertools import chain
from typing import Any
from urllib.parse import quote

import requests

from brokers.core import clock
from brokers.jobs.periodic.parts import run_part
from brokers.notifications.channels.apprise.responses import open_service_session, record_responses
from brokers.notifications.channels.apprise.services import (
    build_apprise_client,
    get_service_scheme,
    is_pager,
    list_incident_keys,
)
from brokers.notifications.channels.base import DeliveryError
from brokers.notifications.channels.outgoing import build_response_error
from brokers.notifications.message import Message
from brokers.notifications.text.shortening import iter_shorter_texts
from brokers.rabbitmq.errors import BrokerError, truncate_as_single_line

# A request takes up to 10 s, and a notification's lease lasts 20 s.
CLOSES_S = 8.0
_TYPES = {"critical": "failure", "warning": "warning"}
# Queue names are untrusted, and one of these mentions would notify everyone in a chat.
_CALLS = re.compile(r"@(?=everyone|here|channel|all\b)")

_OPSGENIE = {"us": "https://api.opsgenie.com/v2/alerts", "eu": "https://api.eu.opsgenie.com/v2/alerts"}
_JIRA = "https://api.atlassian.com/jsm/ops/integration/v2/alerts"


def send_with_apprise(url: str, name: str, message: Message) -> str:
    """Send a notification through Apprise. Raises DeliveryError.

    If the notification resolves several incidents, each is closed with its own request. After a partial failure, the
    error's `missing` attribute lists the incidents that are still open.
    """
    incidents = list_incident_keys(url, message)
    began = clock.monotonic()
    for done, incident in enumerate(incidents):
        if done and clock.monotonic() - began >= CLOSES_S:
            detail = f"{name} closed {done:,} of {len(incidents):,} incidents. The rest will be closed next."
            raise DeliveryError(detail, missing=incidents[done:])
        try:
            _send_incident_notification(url, message, incident, name)
        except DeliveryError as error:
            if not done:
                raise
            raise DeliveryError(error.detail, missing=incidents[done:], again_ms=error.result.again_ms) from None
    return f"{name} accepted the message." if incidents else f"The {name} incident stays open for other alerts."


def _send_incident_notification(url: str, message: Message, incident: str, name: str) -> None:
    apprise = build_apprise_client(url, message, incident)
    if apprise is None:
        raise DeliveryError(f"The {name} URL is invalid.")
    kind = "success" if message.is_resolved else _TYPES.get(message.severity, "info")
    # Pagers need "success" to close the incident. A chat would show it in green.
    if any(one.ending for one in message.objects) and not is_pager(url):
        kind = "info"
    title, text = _escape_mentions(message.title), _escape_mentions(message.text)
    plugin = apprise[0]
    match get_service_scheme(url):
        case "opsgenie" | "jira" as scheme if message.is_resolved and plugin.action == "map":
            alerts_url = _JIRA if scheme == "jira" else _OPSGENIE[plugin.region_name]
            _close_opsgenie_or_jira_alert(alerts_url, plugin, text, name)
            return
        case "pagerduty":
            # PagerDuty uses the summary as the incident title.
            plugin.details.setdefault("text", text)
            title, text = "", title
        case "workflows" if not plugin.template:
            _format_teams_card(plugin, {"Open in Warren": message.link, "Open runbook": message.runbook})
        case "slack" if plugin.mode in {"workflow", "trigger"}:
            title = html.escape(title, quote=False)
        case "slack":
            # Apprise escapes only the body. Slack reads <!channel> as a mention and <url|text> as a link.
            _add_slack_fallback_text(plugin, html.escape(title, quote=False))
            title = ""
    # Measuring relies on Apprise's internals, and a cut message is better than none.
    text = run_part("Message shortening", 0, partial(_fit_text, plugin, title, text, message), default=text)
    with record_responses(plugin) as responses:
        result = apprise.notify(title=title, body=text, notify_type=kind, body_format="text")
    if not result:
        # Apprise's warnings contain no tokens.
        log = truncate_as_single_line(" ".join(entry.message for entry in result.logs()), 400)
        detail = f"{name} did not accept the message: {log or 'Apprise gave no reason.'}"
        raise _build_delivery_error(name, detail, responses)


def _fit_text(plugin: Any, title: str, text: str, message: Message) -> str:
    """Return `text` if the service accepts all of it, or else the longest version of the message that fits."""
    texts = chain([text], map(_escape_mentions, iter_shorter_texts(message)))
    return next((one for one in texts if not _is_truncated(plugin, title, one)), text)


def _is_truncated(plugin: Any, title: str, text: str) -> bool:
    """Return whether Apprise would cut the text. That depends on the title and on the service's escaping."""
    from apprise.conversion import convert_between  # noqa: PLC0415 - importing Apprise is slow

    target = plugin.resolve_format("text")
    convert: Callable[[str], str] = partial(convert_between, "text", target)
    # A service without a title field gets the title as part of the text.
    content = {"body": convert(text), "title": title if plugin.title_maxlen > 0 else convert(title)}

    def list_bodies(overflow: str) -> list[str]:
        build = plugin._build_send_calls  # noqa: SLF001 - Apprise has no dry run
        return [one["body"] for one in build(**content, body_format=target, body_passthrough=False, overflow=overflow)]

    return plugin.overflow_mode == "truncate" and list_bodies("truncate") != list_bodies("upstream")


def _build_delivery_error(name: str, detail: str, responses: list[requests.Response | BrokerError]) -> DeliveryError:
    """Return the error for the first failed request. A service can also report an error in a 200 response."""
    for response in responses:
        if isinstance(response, BrokerError):
            return DeliveryError(f"Could not reach {name}. {response.detail}")
        if response.status_code == HTTPStatus.TOO_MANY_REQUESTS:
            detail = f"The rate limit of {name} was reached (HTTP 429)."
        if not response.ok:
            return build_response_error(detail, response)
    return DeliveryError(detail)


def _escape_mentions(text: str) -> str:
    return _CALLS.sub("@\u200b", text)


def _close_opsgenie_or_jira_alert(alerts_url: str, plugin: Any, note: str, name: str) -> None:
    """Send the request directly, because Apprise would use the wrong alert ID. Raises DeliveryError."""
    url = f"{alerts_url}/{quote(plugin.alias, safe='')}/close"
    try:
        with open_service_session() as session:
            answer = session.post(
                url,
                params={"identifierType": "alias"},
                json={"source": "Warren", "note": truncate_as_single_line(note, 20_000)},
                headers={"Authorization": f"GenieKey {plugin.apikey}"},
            )
    except BrokerError as error:
        raise DeliveryError(f"Could not reach {name}. {error.detail}") from None
    if answer.status_code >= 300:
        raise build_response_error(f"{name} did not close the alert (HTTP {answer.status_code}).", answer)


def _add_slack_fallback_text(slack: Any, text: str) -> None:
    """Add top-level text to Slack messages, because mobile notifications don't show attachments."""
    send = slack._send  # noqa: SLF001 - Apprise has no option for it

    def send_with_fallback_text(url: str, payload: dict[str, Any], *more: Any, **options: Any) -> Any:
        return send(url, {"text": text, **payload} if "attachments" in payload else payload, *more, **options)

    slack._send = send_with_fallback_text  # noqa: SLF001


def _format_teams_card(teams: Any, links: dict[str, str]) -> None:
    """Wrap the card's title, and turn `links` into Markdown links, the only kind that Adaptive Cards supports."""
    from apprise.conversion import text_to_markdown  # noqa: PLC0415 - importing Apprise is slow

    escape: Callable[[str], str] = text_to_markdown
    generate = teams.gen_payload

    def generate_card(body: str, **options: Any) -> Any:
        for label, url in links.items():
            if url.startswith(("https://", "http://")):
                # The links are at the end. The text before them is untrusted and stays escaped.
                link = f"[{label}]({quote(url, safe=':/?#&=%@+,;')})"
                body = link.join(body.rsplit(escape(url), 1))
        payload = generate(body=body, **options)
        for block in payload["attachments"][0]["content"]["body"]:
            if block["type"] == "TextBlock":
                block.setdefault("wrap", True)
        return payload

    def generate_any_card(body: str, **options: Any) -> Any:
        # Apprise escapes only the body, but the title is Markdown too, and can contain a queue name.
        options["title"] = escape(options.get("title", ""))
        # Apprise would report an exception as a failed delivery.
        card = run_part("Teams card formatting", 0, lambda: generate_card(body, **options), default=None)
        return card or generate(body=body, **options)

    teams.gen_payload = generate_any_card
