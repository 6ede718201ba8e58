"""A message that is too long for its service keeps its advice and links."""

import html
import json
import re
from urllib.parse import parse_qsl

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from brokers.notifications.channels.apprise.channel import Service
from brokers.notifications.channels.apprise.services import SERVICES, get_service_scheme
from brokers.notifications.message import AlertedObject, Message
from brokers.notifications.text.shortening import iter_shorter_texts
from tests.alerts.receivers import Receiver, status
from tests.alerts.test_apprise import ADDRESSES
from tests.alerts.test_channel_formats import service  # noqa: F401 - a fixture

LINK, RUNBOOK = "https://warren.example.org/brokers/1/problems", "https://wiki.example.org/order_lag"
ADVICE = "Start the application that consumes the queue."
URLS = {get_service_scheme(url): url for url in ADDRESSES}
# The most characters in a message's text, by service.
LIMITS = {"discord": 2000, "pover": 1024, "webex": 1000, "gchat": 4000, "tgram": 4096, "workflows": 14_000}
LIMITS |= {"opsgenie": 15_000, "jira": 15_000, "slack": 40_000, "pagerduty": 512_000}


def build_message(name: str = "orders", count: int = 25, **fields) -> Message:
    lines = [f"{name}{number} on shop: consumer lag 13 min" for number in range(count)]
    listed = [*lines[:10], *([f"and {count - 10} more"] if count > 10 else [])]
    return Message(
        "firing",
        f"Critical: Order lag ({count} queues on shop)",
        0,
        (*listed, "", "What changed just before:", "- 12 s before: Deploy v42", "", "As of 02:09 UTC."),
        count,
        "critical",
        objects=tuple(AlertedObject(1, "queue", name, line) for line in lines),
        **{"link": LINK, "runbook": RUNBOOK, "advice": ADVICE, "team": "Checkout", **fields},
    )


def receive(receiver: Receiver, scheme: str, message: Message) -> str:
    """Return the longest text in the only request that the service gets."""
    receiver.requests.clear()
    receiver.answer = status(200, b"ok" if scheme == "slack" else b'{"ok": true, "requestId": "r1"}')
    Service(url=URLS[scheme]).send(message, "k")
    [request] = receiver.requests
    if scheme == "pover":
        return dict(parse_qsl(request.body.decode()))["message"]
    return max(map(json.loads, re.findall(r'"(?:[^"\\]|\\.)*"', request.body.decode())), key=len)


def unescape(text: str) -> str:
    return html.unescape(text).replace("\\", "").replace("\xa0", " ")


@pytest.mark.parametrize("scheme", SERVICES)
def test_list_is_shortened_and_the_rest_is_kept(service: Receiver, scheme: str) -> None:  # noqa: F811
    # Markdown and HTML escaping make these names longer.
    name = "a_<b>." * min(LIMITS[scheme] // 50, 1000)
    text = receive(service, scheme, build_message(name))
    assert len(text) <= LIMITS[scheme]
    text = unescape(text)
    for part in (ADVICE, RUNBOOK, LINK, "Owner: Checkout", "Deploy v42"):
        assert part in text
    listed = text.count("consumer lag 13 min")
    assert listed == 10 if scheme == "pagerduty" else 1 < listed < 10
    assert f"and {25 - listed} more" in text
    assert unescape(receive(service, scheme, build_message(count=10))).count("consumer lag 13 min") == 10


@pytest.mark.parametrize("scheme", ["discord", "pover", "webex", "gchat", "tgram"])
def test_long_note_is_cut_and_keeps_its_url(service: Receiver, scheme: str) -> None:  # noqa: F811
    text = receive(service, scheme, build_message(note=f"{'Restart it. ' * 330}https://wiki.example.org/restart"))
    assert len(text) <= LIMITS[scheme]
    for part in ("orders0 on", "and 24 more", "Restart it.", "https://wiki.example.org/restart", ADVICE, RUNBOOK, LINK):
        assert part in unescape(text)


def test_link_outlasts_a_runbook_url_that_can_never_fit(service: Receiver) -> None:  # noqa: F811
    text = receive(service, "pover", build_message(runbook=f"{RUNBOOK}?{'x' * 1900}"))
    assert ADVICE in text
    assert text.endswith(LINK)


@pytest.mark.planted_fault
def test_message_is_sent_if_apprise_can_no_longer_measure_it(service: Receiver, monkeypatch) -> None:  # noqa: F811
    expected = receive(service, "pover", build_message(count=1))
    # Apprise's own modules have imported the function by now.
    monkeypatch.delattr("apprise.conversion.convert_between")
    assert receive(service, "pover", build_message(count=1)) == expected


@given(st.integers(1, 30), st.text(max_size=300), st.booleans())
def test_every_version_keeps_the_link_and_accounts_for_all_objects(count: int, note: str, escalated: bool) -> None:
    message = build_message(count=count, note=note, escalated=escalated)
    message = replace(message, lines=("Nobody has acknowledged these alerts.",) * escalated + message.lines)
    *texts, last = iter_shorter_texts(message)
    assert last.strip() == LINK
    for text in texts:
        more = re.search(r"^and (\d+) more$", text, re.MULTILINE)
        assert text.count("consumer lag 13 min") + (int(more[1]) if more else 0) == count
        assert ADVICE in text
        assert text.endswith(LINK)
        assert "before:\n\n" not in text
