"""Tests for each channel type against working and misbehaving receivers."""

import hmac
import json
import socket
import threading
import time
from contextlib import suppress
from dataclasses import replace
from email import message_from_bytes, policy
from pathlib import Path
from typing import Any
from uuid import uuid4

import pytest

from brokers.alerts.models import Channel
from brokers.notifications.channels import outgoing, services
from brokers.notifications.channels.address_guard import parse_networks
from brokers.notifications.channels.base import DeliveryError
from brokers.notifications.channels.form import FormError
from brokers.notifications.channels.kinds import KINDS
from brokers.notifications.delivery import attempt_delivery
from brokers.notifications.message import AlertedObject, Message
from tests.alerts.receivers import http_receiver, mail_receiver, status
from tests.alerts.rows import NOW, make_rule, make_webhook
from tests.support.cases import all_cases
from tests.support.servers.certificates import make_certificate, make_server_context
from tests.support.simulated import misbehaving as bad

pytestmark = pytest.mark.django_db
KEY = "5f2a"
MESSAGE = Message(
    status="firing",
    title='Warning: Orders "wait" (2 queues on shop)',
    at_ms=NOW,
    lines=("größer: time lag 794 s, above 120 s", "b: time lag 200 s, above 120 s"),
    count=2,
    severity="warning",
    rule="Orders wait",
    broker="shop",
    note="See the runbook.",
    objects=(AlertedObject(7, "queue", "größer", "größer: time lag 794 s", "shop", 794.0, NOW - 60_000),),
)
MAIL = {"host": "127.0.0.1", "security": "none", "from": "warren@example.org", "to": "ann@example.org, bob@example.org"}


@pytest.fixture(autouse=True)
def _on_this_machine(settings: Any) -> None:
    settings.WARREN_NOTIFY_NETWORKS = parse_networks("127.0.0.0/8")


def test_webhook_sends_signed_payload_with_idempotency_key() -> None:
    with http_receiver() as receiver:
        secrets = {"header": "Authorization", "header_value": "Bearer hush", "signing_secret": "shared"}
        channel = make_webhook(url=receiver.url, settings=secrets)
        tried = attempt_delivery(channel, MESSAGE, KEY)
    assert (tried.is_delivered, tried.detail) == (True, f"127.0.0.1:{receiver.port} returned 204 No Content.")
    [found] = receiver.requests
    assert found.path == "/alerts?token=hush"
    assert (found.headers["Idempotency-Key"], found.headers["Authorization"]) == (KEY, "Bearer hush")
    at, _, signature = found.headers["Warren-Signature"].partition(",v1=")
    assert signature == hmac.new(b"shared", at.removeprefix("t=").encode() + b"." + found.body, "sha256").hexdigest()
    body = found.json
    assert (body["status"], body["count"], body["key"], body["at"]) == ("firing", 2, KEY, "2025-12-17T19:33:20Z")
    assert body["text"].endswith("\n\nSee the runbook.")
    assert body["objects"] == [
        {
            "alert": 7,
            "kind": "queue",
            "vhost": "shop",
            "name": "größer",
            "line": "größer: time lag 794 s",
            "value": 794.0,
            "fired": "2025-12-17T19:32:20Z",
        }
    ]


def test_template_escapes_substituted_values() -> None:
    template = {"attachments": [{"text": "*{{ title }}*", "n": "{{count}}", "{{severity}}": None}], "raw": "{}"}
    with http_receiver() as receiver:
        attempt_delivery(make_webhook(url=receiver.url, settings={"template": json.dumps(template)}), MESSAGE, KEY)
    assert receiver.requests[0].json == {
        "attachments": [{"text": f"*{MESSAGE.title}*", "n": 2, "warning": None}],
        "raw": "{}",
    }


@all_cases(
    ("template", "detail"),
    [
        ('{"text": {{title}}}', "Invalid JSON at line 1, column 11. Put quotation marks around variables"),
        ('{"text": "{{queue}}"}', "Unknown variable {{queue}}. Use one of: title, text,"),
        (f'"{"{{text}}" * 1000}"', "The template produces a payload larger than 256 kB."),
        ("[" * 5000 + "]" * 5000, "The JSON is nested more than 30 levels deep."),
        ("[" * 31 + "]" * 31, "The JSON is nested more than 30 levels deep."),
        ("[1e999]", "The template contains a number that is not valid in JSON."),
    ],
)
def test_invalid_template_is_rejected(template: str, detail: str) -> None:
    with pytest.raises(FormError) as caught:
        make_webhook(settings={"template": template})
    assert caught.value.problems["template"].startswith(detail)


def test_slow_and_oversized_responses_are_cut_off(monkeypatch: pytest.MonkeyPatch) -> None:
    big = 200 * 1024 * 1024
    for behaviour, detail in (
        (bad.never_respond, "accepted the connection but did not finish responding within 0.4 s."),
        (bad.drip_headers, "accepted the connection but did not finish responding within 0.4 s."),
        (bad.flood_without_length(big, 500), "returned 500 Whatever"),
        (
            bad.respond_raw(b"HTTP/1.1 200 OK\r\n" + b"X: 1234567\r\n" * 90 + b"X: " + b"y" * 65000 + b"\r\n" * 9),
            "The limit is 65,536 bytes.",
        ),
        (bad.respond_raw(b"What?\r\n"), "is not HTTP."),
        (bad.reset_connection, "closed the connection without responding."),
    ):
        with bad.misbehaving_server(behaviour) as server, monkeypatch.context() as patched:
            if "0.4 s" in detail:
                patched.setattr(outgoing, "LIMITS", replace(outgoing.LIMITS, total=0.4))
            tried = attempt_delivery(make_webhook(uuid4().hex, url=server.url), MESSAGE, KEY)
        assert not tried.is_delivered
        assert not tried.is_refused
        assert detail in tried.detail
        assert server.sent < big / 4
    # The success status arrives before the huge body.
    with bad.misbehaving_server(bad.flood_without_length(big)) as server:
        assert attempt_delivery(make_webhook(url=server.url), MESSAGE, KEY).is_delivered
    assert server.sent < big / 4


def test_webhook_connects_to_the_address_that_was_checked(monkeypatch: pytest.MonkeyPatch, settings: Any) -> None:
    settings.WARREN_NOTIFY_NETWORKS = parse_networks("127.0.0.1")
    resolve = socket.getaddrinfo
    names = []

    def resolve_once(host: str, port: int, **options: Any) -> Any:
        if options.get("flags") or names:
            raise socket.gaierror(socket.EAI_NONAME, "unknown")
        names.append(host)
        return resolve("127.0.0.1", port, **options)

    with http_receiver() as receiver:
        channel = make_webhook(url=f"http://localhost.:{receiver.port}/")
        monkeypatch.setattr(socket, "getaddrinfo", resolve_once)
        assert attempt_delivery(channel, MESSAGE, KEY).is_delivered
    assert names == ["localhost."]


def test_token_in_a_webhook_url_is_not_logged(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level("DEBUG")
    with bad.misbehaving_server(bad.respond_raw(b"HTTP/1.1 200 OK\r\nnot a header\r\n\r\n")) as server:
        assert attempt_delivery(make_webhook(url=f"{server.url}/hush"), MESSAGE, KEY).is_delivered
    assert "hush" not in caplog.text


@all_cases(
    ("header", "delay_ms"),
    [
        ("3", 3000),
        ("999999", 3_600_000),
        ("Wed, 21 Oct 2015 07:28:00 GMT", 1000),
        ("Wed, 21 Oct 9999 07:28:00 GMT", 3_600_000),
        ("Wed, 21 Oct 99999999999999999999 07:28:00 GMT", 0),
        ("soon", 0),
        ("", 0),
    ],
)
def test_retry_after_is_limited_and_ignored_if_invalid(header: str, delay_ms: int) -> None:
    assert outgoing.parse_retry_after(header) == delay_ms


def test_webhook_does_not_follow_redirects() -> None:
    with http_receiver() as other, http_receiver() as receiver:
        receiver.answer = status(302, Location=other.url)
        tried = attempt_delivery(make_webhook(url=receiver.url), MESSAGE, KEY)
        assert other.requests == []
    assert not tried.is_delivered
    where = f"127.0.0.1:{receiver.port} returned 302 Found: the URL redirects to http://127.0.0.1:{other.port}."
    assert tried.detail == f"{where} Enter the final URL instead."


@pytest.mark.parametrize("kind", ["webhook", "alertmanager", "email"])
def test_private_networks_are_blocked_unless_allowed(kind: str, settings: Any) -> None:
    settings.WARREN_NOTIFY_NETWORKS = parse_networks("10.0.0.0/8")
    with http_receiver() as receiver:
        given = {**MAIL, "port": receiver.port} if kind == "email" else {"url": receiver.url.partition("?")[0]}
        tried = attempt_delivery(services.create_channel("x", kind, given), MESSAGE, KEY)
    assert not tried.is_delivered
    assert tried.detail.startswith("Nothing was sent to 127.0.0.1: 127.0.0.1 is an address of the machine that runs")
    assert receiver.requests == []


def test_email_is_plain_text_with_stable_message_id() -> None:
    with mail_receiver() as box:
        box.refuse["bob@example.org"] = "550 Who is Bob?"
        account = {"username": "watch", "password": "hush"}
        channel = services.create_channel("mail", "email", {**MAIL, **account, "port": str(box.port)})
        tried = attempt_delivery(channel, MESSAGE, KEY)
        assert tried.detail == (
            f"127.0.0.1:{box.port} accepted the message, but not for bob@example.org (550 Who is Bob?)."
        )
        attempt_delivery(channel, MESSAGE, KEY)
        services.update_channel(channel, {"password": "wrong"})
        failed = attempt_delivery(channel, MESSAGE, KEY)
        assert failed.detail.startswith(f"127.0.0.1:{box.port} rejected the username or password: 535")
        assert not failed.is_refused
    first, second = box.mails
    assert first.content == second.content
    mail = message_from_bytes(first.content, policy=policy.default)
    assert mail["Subject"] == MESSAGE.title
    assert mail["Message-ID"] == f"<{KEY}@example.org>"
    assert mail["To"] == "ann@example.org, bob@example.org"
    assert mail.get_content().strip().replace("\r\n", "\n") == MESSAGE.text


@pytest.mark.parametrize("security", ["starttls", "tls"])
def test_email_over_tls_requires_a_trusted_certificate(security: str, tmp_path: Path) -> None:
    authority = make_certificate("authority", authority=True)
    pair = make_certificate("mail", "127.0.0.1", signed_by=authority)
    context = make_server_context(tmp_path, pair)
    options = {"ssl_context": context} if security == "tls" else {"tls_context": context, "require_starttls": True}
    with mail_receiver(**options) as box:
        given = {**MAIL, "security": security, "port": box.port}
        channel = services.create_channel("mail", "email", {**given, "ca_pem": authority.cert_pem})
        assert attempt_delivery(channel, MESSAGE, KEY).is_delivered
        services.update_channel(channel, {"ca_pem": ""})
        assert "is not signed by a trusted CA" in attempt_delivery(channel, MESSAGE, KEY).detail
    assert len(box.mails) == 1


def test_missing_smtp_greeting_times_out(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(outgoing, "LIMITS", replace(outgoing.LIMITS, total=3.0))
    with bad.misbehaving_server(bad.never_respond, hears=b"") as server:
        tried = attempt_delivery(services.create_channel("mail", "email", {**MAIL, "port": server.port}), MESSAGE, KEY)
        assert tried.detail == f"127.0.0.1:{server.port} timed out."


def test_endless_smtp_greeting_is_cut_off() -> None:
    def greet(listener: socket.socket) -> None:
        with listener.accept()[0] as client, suppress(OSError):  # until Warren hangs up
            while True:
                client.sendall(b"220-Hello\r\n" * 1000)

    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=greet, args=(listener,), daemon=True).start()
        channel = services.create_channel("mail", "email", {**MAIL, "port": listener.getsockname()[1]})
        assert attempt_delivery(channel, MESSAGE, KEY).detail == "The response is larger than 64 kB."


def test_alertmanager_gets_one_labeled_alert_per_object() -> None:
    with http_receiver() as receiver:
        channel = services.create_channel(
            "prometheus",
            "alertmanager",
            {"url": f"http://127.0.0.1:{receiver.port}/", "username": "a", "password": "b"},
        )
        began = time.time()
        attempt_delivery(channel, MESSAGE, KEY)
    [found] = receiver.requests
    assert (found.path, found.headers["Authorization"]) == ("/api/v2/alerts", "Basic YTpi")
    named, others = found.json
    assert named["labels"] == {
        "alertname": "Orders wait",
        "severity": "warning",
        "broker": "shop",
        "kind": "queue",
        "vhost": "shop",
        "object": "größer",
    }
    assert others["annotations"] == {"summary": "1 more", "note": "See the runbook."}
    assert named["endsAt"] > time.strftime("%Y-%m-%dT%H:%M", time.gmtime(began + 240))


def test_channel_settings_are_encrypted_and_secrets_hidden() -> None:
    channel = make_webhook(url="https://hooks.example.org/T0/secret", settings={"signing_secret": "shared"})
    stored = bytes(Channel.objects.get().sealed)
    assert b"secret" not in stored
    assert services.describe_channel_destination(channel) == "https://hooks.example.org"
    shown = services.get_redacted_settings(channel)
    assert (shown["url"], shown["signing_secret"], shown["header_value"]) == (None, None, "")

    services.update_channel(channel, {"url": "", "template": '"{{title}}"'}, enabled=False)
    assert services.decrypt_settings(channel).url == "https://hooks.example.org/T0/secret"
    with pytest.raises(FormError) as caught:
        services.update_channel(channel, {"url": "https://other.example.org/"})
    assert caught.value.problems == {
        "signing_secret": "Enter this value again. Stored secrets are never sent to a new destination."
    }
    services.update_channel(channel, {"url": "https://other.example.org/", "signing_secret": "new"})


@all_cases(
    ("kind", "given", "problems"),
    [
        ("webhook", {}, {"url": "This field is required."}),
        ("webhook", {"url": "ftp://x"}, {"url": "Enter a URL that starts with https:// or http://"}),
        ("webhook", {"url": "http://a:b@x/"}, {"url": "Remove the username and password from the URL"}),
        (
            "webhook",
            {"url": "http://x/", "header": "A B", "header_value": "x"},
            {"header": "Enter one header name"},
        ),
        ("webhook", {"url": "http://x/", "colour": "red"}, {"colour": "Unknown setting for webhook channels."}),
        ("email", {**MAIL, "port": "http"}, {"port": "Enter a whole number."}),
        ("email", {**MAIL, "port": 70000}, {"port": "Enter a number of at most 65535."}),
        ("email", {**MAIL, "security": "ssl"}, {"security": "Enter one of starttls, tls, none."}),
        ("email", {**MAIL, "to": "ann"}, {"to": "ann is not valid. Enter an email address, such as ops@example.org."}),
        *(
            (
                "email",
                {**MAIL, "from": text},
                {"from": f"{text} is not valid. Enter an email address, such as ops@example.org."},
            )
            for text in ("@example.org", "ops@[10.0.0.1", "ops@[")
        ),
        ("email", {**MAIL, "to": "(" * 1000}, {"to": f"{'(' * 100} is not valid."}),
        ("email", {**MAIL, "username": "ann"}, {"password": "Enter the password."}),
        ("email", {**MAIL, "ca_pem": "x"}, {"ca_pem": "Invalid PEM certificate."}),
        ("alertmanager", {"url": "http://x/?a"}, {"url": "Remove the query string or fragment"}),
        ("pigeon", {}, {"kind": f"Enter one of {', '.join(KINDS)}."}),
    ],
)
def test_invalid_settings_are_reported_as_field_errors(
    kind: str, given: dict[str, Any], problems: dict[str, str]
) -> None:
    with pytest.raises(FormError) as caught:
        services.create_channel("x", kind, given)
    assert {name: said[: len(problems.get(name, said))] for name, said in caught.value.problems.items()} == problems


def test_missing_encryption_key_is_reported(settings: Any) -> None:
    channel = make_webhook()
    settings.WARREN_SECRET_KEYS = ["x" * 43 + "="]
    with pytest.raises(DeliveryError, match="encrypted with a key that is no longer in the key list"):
        services.decrypt_settings(channel)
    assert not attempt_delivery(channel, MESSAGE, KEY).is_delivered
    services.update_channel(channel, {"url": "http://127.0.0.1:10/"})
    assert services.describe_channel_destination(channel) == "http://127.0.0.1:10"


def test_updating_a_channel_clears_the_error_of_a_test() -> None:
    channel = services.create_channel("w", "webhook", {"url": "http://127.0.0.1:9/"})
    Channel.objects.update(last_error="Nobody listens there.", last_ms=1)
    channel.refresh_from_db()
    services.update_channel(channel, {"url": "http://127.0.0.1:10/"})
    assert Channel.objects.get().last_error == ""


def test_renaming_a_channel_updates_its_rules() -> None:
    channel = make_webhook("on-call")
    rule = make_rule(notify=["mail", "on-call"])
    services.update_channel(channel, name="on-call-eu")
    rule.refresh_from_db()
    assert rule.notify == ["mail", "on-call-eu"]


def test_clearing_the_username_also_clears_the_password() -> None:
    account = {"url": "http://127.0.0.1/", "username": "warren", "password": "hush"}
    alertmanager = services.update_channel(services.create_channel("am", "alertmanager", account), {"username": ""})
    assert services.get_redacted_settings(alertmanager)["password"] == ""
    mail = services.create_channel("mail", "email", {**MAIL, "username": "warren", "password": "hush"})
    services.update_channel(mail, {"password": None, "to": "eve@example.org"})
    assert services.get_redacted_settings(mail)["password"] is None
    services.update_channel(mail, {"username": ""})
    assert services.get_redacted_settings(mail)["password"] == ""
    hook = services.create_channel(
        "hook", "webhook", {"url": "http://127.0.0.1/", "header": "X-Key", "header_value": "hush"}
    )
    services.update_channel(hook, {"header": "", "header_value": ""})
    assert services.get_redacted_settings(hook)["header_value"] == ""
