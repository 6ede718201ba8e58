"""Startup preparation: registering brokers, locking, the first administrator and static files."""

import threading
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from django.contrib.staticfiles.finders import get_finders
from django.db import OperationalError, connections

from brokers.registry.models import Broker
from dashboard.accounts.models import AuditEntry
from dashboard.install import preparation
from dashboard.install.install_lock import hold_installation_lock
from dashboard.install.preparation import register_brokers
from tests.support.waiting import scale_timeout

pytestmark = pytest.mark.django_db(transaction=True)


def entries() -> list[tuple[str, str, str, str]]:
    found = AuditEntry.objects.order_by("id").values_list("via", "action", "subject", "outcome")
    return [(str(via), str(action), str(subject), str(outcome)) for via, action, subject, outcome in found]


def test_brokers_from_the_environment_are_audited() -> None:
    register_brokers(["http://watch:first-secret@10.0.0.7:15672#shop"])
    assert entries() == [("start", "broker.add", "shop", "done")]
    # The same URL at the next start changes nothing and is not audited.
    assert register_brokers(["http://watch:first-secret@10.0.0.7:15672#shop"]) == []
    assert len(entries()) == 1
    register_brokers(["http://watch:second-secret@10.0.0.7:15672#shop"])
    assert entries()[1:] == [("start", "broker.edit", "shop", "done")]
    entry = AuditEntry.objects.latest("id")
    assert entry.broker == Broker.objects.get()
    assert entry.intent == {"from": "WARREN_BROKERS", "address": "http://10.0.0.7:15672", "user": "watch"}
    assert "secret" not in str(list(AuditEntry.objects.values()))


def test_failed_registration_is_audited() -> None:
    name = "n" * 200
    lines = register_brokers([f"http://watch:first-secret@10.0.0.7:15672#{name}", "ftp://somewhere#odd"])
    assert len(lines) == 2
    assert [(action, outcome) for _, action, _, outcome in entries()] == [("broker.add", "failed")]
    assert "The maximum is 80" in AuditEntry.objects.get().detail
    assert not Broker.objects.exists()


def test_unencoded_passwords_are_rejected_and_never_echoed() -> None:
    refused = ["18098#wint3r", "op3n#wint3r", "18098/wint3r", "wint3r?me", "18098 wint3r"]
    addresses = [f"http://watch:{password}@10.0.0.7:15672#depot" for password in refused]
    # URLs in the environment variable are separated by whitespace.
    lines = register_brokers(" ".join(addresses).split())
    assert [line.partition(" in ")[0] for line in lines] == [f"URL {number}" for number in range(1, 6)]
    assert all("Percent-encode the password" in line for line in lines)
    assert not any(part in str(lines) for part in ("wint3r", "18098", "op3n"))
    assert not Broker.objects.exists()
    assert not AuditEntry.objects.exists()
    assert register_brokers(["http://watch:half%@10.0.0.7:15672#depot", "http://a:18098%23b@10.0.0.8:15672"]) == [
        "Broker depot was added from WARREN_BROKERS.",
        "Broker 10.0.0.8:15672 was added from WARREN_BROKERS.",
    ]


def test_install_lock_waits_for_another_process(settings: Any, tmp_path: Path) -> None:
    settings.WARREN_DATA_DIR = tmp_path
    said: list[str] = []
    inside, leave = threading.Event(), threading.Event()

    def first() -> None:
        with hold_installation_lock(said.append):
            inside.set()
            leave.wait(scale_timeout(30))
        connections.close_all()

    def second() -> None:
        with hold_installation_lock(lambda line: (said.append(line), leave.set())):
            said.append("second")
        connections.close_all()

    threads = [threading.Thread(target=first), threading.Thread(target=second)]
    threads[0].start()
    assert inside.wait(scale_timeout(30))
    threads[1].start()
    for thread in threads:
        thread.join(scale_timeout(30))
    assert said == [f"Another process is preparing {tmp_path}. Waiting for it to finish.", "second"]


def test_initial_password_is_shown_after_retrying_a_failed_setup(
    settings: Any, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    def full(_addresses: object) -> list[str]:
        raise OperationalError("database or disk is full")

    settings.WARREN_DATA_DIR = tmp_path
    monkeypatch.setattr(preparation, "collect_static_files_if_changed", lambda: False)
    with monkeypatch.context() as patch:
        patch.setattr(preparation, "register_brokers", full)
        with pytest.raises(OperationalError):
            preparation.prepare_installation([], print)
    assert preparation.prepare_installation([], print).sign_in[0].startswith("Sign in as admin with the password")


def test_fingerprint_of_static_files_ignores_their_order(monkeypatch: pytest.MonkeyPatch) -> None:
    first = preparation._compute_static_fingerprint()
    finders = [SimpleNamespace(list=lambda ignored, one=one: reversed([*one.list(ignored)])) for one in get_finders()]
    monkeypatch.setattr(preparation, "get_finders", lambda: finders)
    assert preparation._compute_static_fingerprint() == first


def test_collecting_static_files_keeps_unrelated_files(settings: Any, tmp_path: Path) -> None:
    settings.STATIC_ROOT = tmp_path / "static"
    settings.STORAGES = {
        **settings.STORAGES,
        "staticfiles": {"BACKEND": "django.contrib.staticfiles.storage.StaticFilesStorage"},
    }
    ours, theirs = settings.STATIC_ROOT / "js/shell/live/cells.js", settings.STATIC_ROOT / "site" / "index.html"
    for path in (ours, theirs):
        path.parent.mkdir(parents=True)
        path.write_text("of before")
    assert preparation.collect_static_files_if_changed()
    assert theirs.read_text() == "of before"
    assert "export" in ours.read_text()
    assert not preparation.collect_static_files_if_changed()
