"""Forwarding to receivers on loopback. tests/soak/test_audit_kills.py repeats this with SIGKILL."""

import json
import re
import socket
from contextlib import suppress
from datetime import timedelta
from ipaddress import ip_network
from pathlib import Path
from typing import Any

import pytest
from django.core.management import CommandError, call_command
from django.utils import timezone

from brokers.core.clock import now_ms
from dashboard.accounts.audit import act, get_command_line_actor
from dashboard.accounts.models import AuditEntry, Role
from dashboard.audit_log import forwarding
from dashboard.audit_log.due_check import get_unforwarded_entries, has_entries_ready_to_forward
from dashboard.audit_log.forwarding import forward_entries
from dashboard.audit_log.models import ForwardingState
from dashboard.audit_log.tls import CA_FILE, CERT_FILE, KEY_FILE
from dashboard.audit_log.transports import build_frames
from dashboard.core.config.audit_destination import parse_destination
from dashboard.install.checks.local_checks import check_settings
from dashboard.install.checks.service_checks import check_audit_forwarding
from tests.alerts.receivers import Receiver, http_receiver, status
from tests.support.builders import make_user
from tests.support.warren.pages import signed_in

pytestmark = pytest.mark.django_db


@pytest.fixture(autouse=True)
def _allow_loopback(settings: Any) -> None:
    settings.WARREN_NOTIFY_NETWORKS = (ip_network("127.0.0.1/32"),)


@pytest.fixture
def webhook(settings: Any) -> Any:
    with http_receiver() as receiver:
        settings.WARREN_AUDIT_FORWARD = parse_destination(receiver.url)
        yield receiver


def write_entry(subject: str) -> int:
    with act(get_command_line_actor(), "queue.delete", needs=None, subject=subject) as done:
        return done.entry_id


def list_received_entries(receiver: Receiver) -> list[tuple[str, str]]:
    lines = [json.loads(line) for request in receiver.requests for line in request.body.splitlines()]
    return [(line["object"], line["outcome"]) for line in lines]


def test_webhook_gets_each_entry_once_in_batches(webhook: Receiver, settings: Any, monkeypatch: Any) -> None:
    settings.WARREN_AUDIT_FORWARD_AUTHORIZATION = "Bearer abc"
    monkeypatch.setattr(forwarding, "BATCH_ENTRIES", 2)
    for name in "abc":
        write_entry(name)
    assert has_entries_ready_to_forward(now_ms())
    forward_entries()
    forward_entries()
    assert list_received_entries(webhook) == [("a", "done"), ("b", "done"), ("c", "done")]
    assert [request.headers["Authorization"] for request in webhook.requests] == ["Bearer abc"] * 2
    assert not has_entries_ready_to_forward(now_ms())


def test_entry_larger_than_a_batch_is_sent_alone(webhook: Receiver) -> None:
    write_entry("before")
    queues = ["q" * 200] * (forwarding.BATCH_BYTES // 200)
    AuditEntry.objects.filter(pk=write_entry("large")).update(intent={"queues": queues})
    write_entry("after")
    forward_entries()
    assert list_received_entries(webhook) == [("before", "done"), ("large", "done"), ("after", "done")]
    assert [len(request.body) > forwarding.BATCH_BYTES for request in webhook.requests] == [False, True, False]


def test_failure_is_shown_and_retried_after_a_pause(webhook: Receiver) -> None:
    write_entry("orders")
    webhook.answer = status(503, **{"Retry-After": "60"})
    forward_entries()
    forward_entries()
    assert len(webhook.requests) == 1
    page = signed_in(make_user("mara", Role.ADMINISTRATOR)).get("/settings/audit").text
    assert "returned 503" in page
    assert "hush" not in page
    assert check_audit_forwarding()[0].remedy
    assert "Forwarding" not in signed_in(make_user("noor", Role.OPERATOR)).get("/settings/audit").text
    webhook.answer = status(204)
    ForwardingState.objects.update(retry_at_ms=0)
    forward_entries()
    assert list_received_entries(webhook) == [("orders", "done")] * 2
    assert (ForwardingState.objects.get().error, get_unforwarded_entries().count()) == ("", 0)


def test_entry_is_resent_if_warren_dies_after_sending(webhook: Receiver, monkeypatch: Any) -> None:
    write_entry("orders")
    send = forwarding.send_lines

    def send_and_die(*arguments: Any) -> None:
        send(*arguments)
        raise SystemExit

    with monkeypatch.context() as patch, suppress(SystemExit):
        patch.setattr(forwarding, "send_lines", send_and_die)
        forward_entries()
    ForwardingState.objects.update(claimed_until_ms=0)
    forward_entries()
    assert list_received_entries(webhook) == [("orders", "done")] * 2


def test_entry_updated_during_forwarding_is_sent_again(webhook: Receiver, monkeypatch: Any) -> None:
    slow = AuditEntry.objects.create(who="mara", via="page", action="letters.replay", subject="slow")
    AuditEntry.objects.update(at=timezone.now() - timedelta(seconds=30))
    send = forwarding.send_lines

    def send_and_finish(*arguments: Any) -> None:
        send(*arguments)
        AuditEntry.objects.filter(pk=slow.pk, outcome="").update(outcome="failed", finished_at=timezone.now())

    monkeypatch.setattr(forwarding, "send_lines", send_and_finish)
    forward_entries()
    assert list_received_entries(webhook) == [("slow", "running"), ("slow", "failed")]


def test_delivered_entries_can_be_resent(webhook: Receiver) -> None:
    AuditEntry.objects.filter(pk=write_entry("old")).update(at=timezone.now() - timedelta(days=3))
    write_entry("new")
    forward_entries()
    call_command("resend_audit", since=f"{timezone.now() - timedelta(days=1):%Y-%m-%d}")
    assert {entry.subject or entry.action for entry in get_unforwarded_entries()} == {"new", "audit.resend"}
    with pytest.raises(CommandError, match="must be a date"):
        call_command("resend_audit", since="someday")


def test_forwarding_to_a_private_network_must_be_explicitly_allowed(webhook: Receiver, settings: Any) -> None:
    settings.WARREN_NOTIFY_NETWORKS = ()
    write_entry("orders")
    forward_entries()
    assert not webhook.requests
    assert "WARREN_NOTIFY_NETWORKS" in ForwardingState.objects.get().error


def test_stdout_gets_one_line_per_entry(settings: Any, capsysbinary: pytest.CaptureFixture[bytes]) -> None:
    settings.WARREN_AUDIT_FORWARD = parse_destination("stdout")
    write_entry('two\nlines "é"')
    forward_entries()
    assert [json.loads(line)["object"] for line in capsysbinary.readouterr().out.splitlines()] == ['two\nlines "é"']


def test_sign_in_page_or_redirect_is_not_a_delivery(webhook: Receiver) -> None:
    write_entry("orders")
    html = {"Content-Type": "text/html; charset=utf-8"}
    for webhook.answer, reason in (
        (status(200, b"\n" * 3000 + b"<!DOCTYPE html><title>Sign in</title>", **html), "may be a sign-in page"),
        (status(302, Location="/login"), "redirects"),
        (status(102), "returned 102"),
        (status(200, b"ok", **html), ""),
    ):
        ForwardingState.objects.update(retry_at_ms=0)
        forward_entries()
        assert reason in ForwardingState.objects.get().error
        assert get_unforwarded_entries().count() == bool(reason)


def test_receiver_may_confirm_with_a_web_page_if_its_url_says_so(webhook: Receiver, settings: Any) -> None:
    settings.WARREN_AUDIT_FORWARD = parse_destination(f"{settings.WARREN_AUDIT_FORWARD.url}#html")
    webhook.answer = status(200, b"<html>Stored</html>", **{"Content-Type": "text/html"})
    write_entry("orders")
    forward_entries()
    assert not get_unforwarded_entries().exists()


def test_invalid_tls_file_is_named(webhook: Receiver, settings: Any, tmp_path: Path) -> None:
    write_entry("orders")
    settings.WARREN_AUDIT_FORWARD = parse_destination(f"syslog+tls://127.0.0.1:{webhook.port}")
    (tmp_path / "der").write_bytes(b"0\x82\x01")
    for setting in (KEY_FILE, CERT_FILE, CA_FILE):
        for name in ("missing", "der"):
            setattr(settings, setting, str(tmp_path / name))
            ForwardingState.objects.update(retry_at_ms=0)
            forward_entries()
            assert setting in ForwardingState.objects.get().error


def test_syslog_framing_depends_on_the_scheme() -> None:
    [plain], [tls] = (build_frames(parse_destination(f"{s}://logs"), "TIME", b"{}") for s in ("syslog", "syslog+tls"))
    assert re.fullmatch(rb"<110>1 TIME \S+ warren - audit - \{\}\n", plain)
    assert tls == b"%d %b" % (len(plain), plain)


def test_no_syslog_message_exceeds_the_size_limit() -> None:
    at = "2026-11-24T18:05:10.250113Z"
    entry = dict.fromkeys(("user", "broker", "vhost", "object", "result"), "\x01🐇" * 2000)
    entry |= {"id": 2**63, "at": at, "changes": [{}], "changes_truncated": False}
    frames = list(build_frames(parse_destination("syslog://logs?max_size=2kB"), at, json.dumps(entry).encode()))
    assert max(map(len, frames)) <= 2000
    last = json.loads(frames[-1].partition(b" audit - ")[2])
    assert (last["at"], last["changes_truncated"], last["parts"]) == (at, True, len(frames) - 1)


def test_unknown_syslog_option_is_ignored_with_a_warning(settings) -> None:
    settings.WARREN_AUDIT_FORWARD = parse_destination("syslog://logs?facility=local0&max_size=2kB")
    assert settings.WARREN_AUDIT_FORWARD.max_size == 2000
    assert any("has an unknown option" in finding.detail for finding in check_settings({}))


def test_invalid_syslog_option_is_refused() -> None:
    for query in ("framing=octets", "framing", "max_size=1kB", "max_size=64k"):
        with pytest.raises(ValueError, match=r"framing|max_size"):
            parse_destination(f"syslog://logs?{query}")


def test_error_message_does_not_leak_credentials() -> None:
    for text in ("udp://logs:514", "logs:514", "https://", "syslog://logs:x", "https://a:hush@logs", "http://a/ hush"):
        with pytest.raises(ValueError, match=r"^(?!.*hush).*(Use stdout|Percent-encode|Remove the credentials)"):
            parse_destination(text)


@pytest.mark.parametrize("scheme", ["syslog", "http"])
def test_doctor_connects_even_if_no_entry_is_pending(webhook: Receiver, settings: Any, scheme: str) -> None:
    assert (check_audit_forwarding()[0].remedy, len(webhook.requests)) == ("", 0)
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        settings.WARREN_AUDIT_FORWARD = parse_destination(f"{scheme}://127.0.0.1:{closed.getsockname()[1]}")
        (finding,) = check_audit_forwarding()
    assert finding.remedy
    assert "refused the connection" in finding.detail


def test_resend_accepts_a_time(webhook: Receiver, capsys: pytest.CaptureFixture[str]) -> None:
    write_entry("orders")
    call_command("resend_audit", "--since", "2h ago")
    assert "Queued 1 entry" in capsys.readouterr().out
