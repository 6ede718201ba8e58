"""Counts forwarded entries in the files of real syslog-ng and rsyslog servers, on their default settings."""

import json
import socket
import threading
from base64 import b64decode
from contextlib import ExitStack
from functools import partial
from ipaddress import ip_network

import pytest
from django.utils import timezone

from dashboard.accounts.models import AuditEntry, Role
from dashboard.audit_log import syslog
from dashboard.audit_log.due_check import get_unforwarded_entries
from dashboard.audit_log.forwarding import forward_entries
from dashboard.audit_log.models import ForwardingState
from dashboard.core.config.audit_destination import parse_destination
from dashboard.install.checks.service_checks import check_audit_forwarding
from tests.support.builders import make_user
from tests.support.servers.network_servers import Server, rsyslog, syslog_ng
from tests.support.servers.services import write_certificates
from tests.support.waiting import wait_until
from tests.support.warren.pages import Page, signed_in

pytestmark = [pytest.mark.django_db, pytest.mark.slow]

COUNTED = "?framing=octet-counted"
SUBJECT = 'größe 注文 🐇\n"two"'
LARGE = {"queues": [f"注文.{number}" for number in range(9000)]}


@pytest.fixture
def start(tmp_path, settings):
    """Return a function that starts a receiver and points Warren at it."""
    settings.WARREN_NOTIFY_NETWORKS = (ip_network("127.0.0.1/32"),)
    ca, cert, key = (write_certificates(tmp_path) / f"{name}.pem" for name in ("ca", "cert", "key"))
    settings.WARREN_AUDIT_FORWARD_CA_FILE = str(ca)
    use_client_certificate(settings, tmp_path)
    tls = f'transport(tls) tls(ca-file("{ca}") cert-file("{cert}") key-file("{key}") %s)'
    files = " ".join(f'DefaultNetstreamDriver{n}File="{v}"' for n, v in {"CA": ca, "Cert": cert, "Key": key}.items())
    driver = 'StreamDriver.Mode="1" StreamDriver.Name="%s" StreamDriver.AuthMode="%s"'
    receivers = {
        "ng-syslog": partial(syslog_ng, tmp_path, "syslog"),
        "ng-network": partial(syslog_ng, tmp_path, "network"),
        "ng-syslog-tls": partial(syslog_ng, tmp_path, "syslog", tls % ""),
        "ng-network-tls": partial(syslog_ng, tmp_path, "network", tls % ""),
        "ng-anonymous-tls": partial(syslog_ng, tmp_path, "syslog", tls % "peer-verify(optional-untrusted)"),
        "rsyslog": partial(rsyslog, tmp_path),
        "rsyslog-1mb": partial(rsyslog, tmp_path, "", 'maxMessageSize="1m"'),
        "rsyslog-gnu-tls": partial(rsyslog, tmp_path, driver % ("gtls", "x509/certvalid"), files),
        "rsyslog-openssl-tls": partial(rsyslog, tmp_path, driver % ("ossl", "x509/certvalid"), files),
        "rsyslog-anonymous-tls": partial(rsyslog, tmp_path, driver % ("gtls", "anon"), files),
    }
    with ExitStack() as stack:

        def start_receiver(name: str, query: str = "", scheme: str = "") -> Server:
            server = stack.enter_context(receivers[name]())
            scheme = scheme or ("syslog+tls" if name.endswith("tls") else "syslog")
            settings.WARREN_AUDIT_FORWARD = parse_destination(f"{scheme}://127.0.0.1:{server.port}{query}")
            if "anonymous" in name:
                use_client_certificate(settings, None)
            return server

        yield start_receiver


def use_client_certificate(settings, folder) -> None:
    settings.WARREN_AUDIT_FORWARD_CERT_FILE = str(folder / "cert.pem") if folder else ""
    settings.WARREN_AUDIT_FORWARD_KEY_FILE = str(folder / "key.pem") if folder else ""


def write_entries(count: int, **fields) -> None:
    fields |= {"who": "mara", "via": "page", "action": "queue.delete", "subject": SUBJECT, "outcome": "done"}
    AuditEntry.objects.bulk_create(AuditEntry(finished_at=timezone.now(), **fields) for _ in range(count))


def forward() -> str:
    ForwardingState.objects.update(retry_at_ms=0)
    forward_entries()
    return ForwardingState.objects.get().error


def read_stored(server: Server, kind: str = "warren.audit") -> list[dict]:
    file = server.folder / "received.log"
    lines = file.read_bytes().split(b"\n")[:-1] if file.exists() else []
    return [json.loads(line[line.index(b"{") :]) for line in lines if f'"{kind}"'.encode() in line]


def assert_all_stored(server: Server) -> None:
    assert (forward(), get_unforwarded_entries().count()) == ("", 0)
    ids = set(AuditEntry.objects.values_list("pk", flat=True))
    wait_until(lambda: {entry["id"] for entry in read_stored(server)} == ids, 20, "every entry is stored")


def assert_always_refused(server: Server, advice: str) -> None:
    for count in (1, 32, 300):
        write_entries(count)
        for _ in range(10):
            assert advice in forward()
    assert (get_unforwarded_entries().count(), read_stored(server)) == (333, [])


@pytest.mark.parametrize(
    ("name", "query"),
    [
        *((name, COUNTED) for name in ("ng-syslog", "ng-network", "rsyslog")),
        *((name, "") for name in ("ng-network", "ng-syslog-tls", "ng-network-tls", "ng-anonymous-tls")),
        *((name, "") for name in ("rsyslog", "rsyslog-gnu-tls", "rsyslog-openssl-tls", "rsyslog-anonymous-tls")),
        ("ng-network-tls", "?framing=newline&max_size=2KiB"),
    ],
)
def test_every_entry_is_stored_once_and_whole(start, name, query):
    server = start(name, query)
    write_entries(1)
    assert_all_stored(server)
    write_entries(1, intent=LARGE)
    write_entries(448)
    assert_all_stored(server)
    assert [entry["object"] for entry in read_stored(server)] == [SUBJECT] * 450
    parts = sorted(read_stored(server, "warren.audit_part"), key=lambda part: part["part"])
    assert json.loads(b64decode("".join(part["base64"] for part in parts)))["details"] == LARGE


def test_large_entry_is_one_message_if_the_receiver_allows_it(start):
    write_entries(1, intent=LARGE)
    start("ng-syslog", f"{COUNTED}&max_size=1MB")
    assert "1,000,000 bytes (max_size)" in forward()
    server = start("rsyslog-1mb", "?max_size=1MB")
    assert_all_stored(server)
    assert [entry["details"] for entry in read_stored(server)] == [LARGE]


def test_wrong_framing_is_explained_by_doctor_and_the_page(start):
    assert_always_refused(start("ng-syslog"), COUNTED)
    assert COUNTED in str(check_audit_forwarding())
    assert COUNTED in Page.open(signed_in(make_user("root", Role.ADMINISTRATOR)), "/settings/audit").text


@pytest.mark.parametrize("name", ["ng-syslog-tls", "rsyslog-gnu-tls", "rsyslog-openssl-tls"])
@pytest.mark.parametrize("certificate", ["missing", "untrusted"])
def test_entries_wait_for_a_valid_client_certificate(start, settings, tmp_path, name, certificate):
    server = start(name)
    use_client_certificate(settings, None if certificate == "missing" else write_certificates(tmp_path / "other"))
    assert_always_refused(server, "WARREN_AUDIT_FORWARD_CERT_FILE")
    use_client_certificate(settings, tmp_path)
    assert_all_stored(server)


@pytest.mark.parametrize(
    ("name", "scheme"), [("ng-syslog-tls", "syslog"), ("rsyslog-gnu-tls", "syslog"), ("ng-syslog", "syslog+tls")]
)
def test_wrong_scheme_is_refused(start, name, scheme):
    assert_always_refused(start(name, scheme=scheme), "TLS")


def test_untrusted_receiver_gets_nothing(start, settings, tmp_path):
    settings.WARREN_AUDIT_FORWARD_CA_FILE = str(write_certificates(tmp_path / "other") / "ca.pem")
    assert_always_refused(start("ng-syslog-tls"), "WARREN_AUDIT_FORWARD_CA_FILE")


# rsyslog 8.2302 keeps storing messages beyond its default limit of 200 sessions.
@pytest.mark.parametrize("name", ["ng-network", "ng-syslog-tls"])
def test_entries_wait_while_the_receiver_is_at_its_connection_limit(start, name):
    server = start(name)
    with ExitStack() as others:
        for _ in range(10):
            others.enter_context(socket.create_connection(("127.0.0.1", server.port)))
        assert_always_refused(server, "connection limit")
    wait_until(lambda: not forward(), 20, "the receiver has a free connection")
    assert_all_stored(server)


def test_late_refusal_by_a_stalled_receiver_is_not_a_delivery(start):
    server = start("ng-syslog")
    write_entries(1)
    server.process.suspend()
    threading.Timer(4, server.process.resume).start()
    assert COUNTED in forward()
    assert get_unforwarded_entries().count() == 1


@pytest.mark.parametrize("name", ["ng-network", "ng-syslog-tls", "rsyslog"])
@pytest.mark.parametrize("moment", ["after sending", "before closing"])
def test_batch_is_resent_if_the_receiver_is_killed(start, monkeypatch, name, moment):
    server, wait = start(name), syslog._is_closed_within
    write_entries(300)

    def kill_receiver(*arguments):
        closed = moment == "before closing" and wait(*arguments)
        server.process.kill()
        server.process.wait()
        return wait(*arguments) if moment == "after sending" else closed

    with monkeypatch.context() as patch:
        patch.setattr(syslog, "_is_closed_within", kill_receiver)
        assert forward()
    assert get_unforwarded_entries().count() == 300
    (server.folder / "received.log").unlink(missing_ok=True)
    assert_all_stored(start(name))
