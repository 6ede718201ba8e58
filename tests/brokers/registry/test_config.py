"""Brokers from WARREN_BROKER_CONFIG."""

import io
import json
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from django.core.management import call_command

from brokers.registry import services
from brokers.registry.config import register_brokers_from_config
from brokers.registry.models import Broker
from brokers.registry.settings import load_broker_settings
from dashboard.accounts.models import AuditEntry, User
from dashboard.install import preparation

pytestmark = pytest.mark.django_db

ORDERS = {"name": "orders", "management_url": "http://orders.svc/", "username": "warren"}


def register(*entries: dict[str, Any]) -> list[str]:
    return [result.detail or result.outcome.value for result in register_brokers_from_config(json.dumps(entries))]


def test_changing_the_password_keeps_other_settings(tmp_path: Path) -> None:
    secret = tmp_path / "password"
    secret.write_text("p@ss/w#rd %41 \n")
    entry = ORDERS | {"password_file": str(secret), "amqp_urls": ["amqp://orders.svc"]}
    assert register(entry) == ["added"]
    assert register(entry) == ["unchanged"]
    broker = Broker.objects.get()
    assert load_broker_settings(broker).password == "p@ss/w#rd %41 "

    services.edit_broker(broker.pk, replace(load_broker_settings(broker), cadence_s=30))
    secret.write_text("rotated")
    assert register(entry) == ["changed"]
    stored = load_broker_settings(Broker.objects.get())
    assert (stored.password, stored.cadence_s) == ("rotated", 30)

    assert register({"name": "orders", "management_url": "http://orders.svc", "token": "abc"}) == ["changed"]
    stored = load_broker_settings(Broker.objects.get())
    assert (stored.username, stored.password, stored.token) == ("", "", "abc")


def test_invalid_entries_are_reported_without_their_secrets() -> None:
    cases = [
        ({"pasword": "s3cret"}, 'Did you mean "password"?'),
        ({"password_file": "s3cret"}, "Can't read the file in password_file"),
        ({"password": "s3cret", "password_file": "x"}, "either password or password_file"),
        ({"password": ["s3cret"]}, "password: Enter text."),
        ({"management_url": "http://a:s3cret@b"}, "management_url: The management URL contains credentials."),
        ({"cadence_s": 0}, "cadence_s: "),
        ({"name": None}, "Broker 7 in WARREN_BROKER_CONFIG was skipped. name: "),
        ({"name": "broker-0"}, "An earlier entry has the same name."),
    ]
    entries = [ORDERS | {"name": f"broker-{number}"} | fields for number, (fields, _) in enumerate(cases)]
    *errors, last = register(*entries, ORDERS)
    for error, (_, expected) in zip(errors, cases, strict=True):
        assert expected in error
        assert "s3cret" not in error
    assert last == "added"
    assert Broker.objects.get().name == "orders"
    assert "Invalid JSON at line 1, column 3" in register_brokers_from_config("[{]")[0].detail
    assert "must be a list" in register_brokers_from_config("{}")[0].detail


def test_setup_fails_on_invalid_entries(settings: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(preparation, "collect_static_files_if_changed", lambda: False)
    settings.WARREN_BROKER_CONFIG = json.dumps([ORDERS, {"name": "billing"}])
    output = io.StringIO()
    with pytest.raises(SystemExit, match="1"):
        call_command("prepare", stdout=output)
    assert "Broker orders was added from WARREN_BROKER_CONFIG." in output.getvalue()
    assert 'Broker "billing" in WARREN_BROKER_CONFIG was skipped. management_url: Required.' in output.getvalue()
    assert AuditEntry.objects.filter(action="broker.add").count() == 1
    # A failed Job's log is deleted by the next attempt, so only a successful run may generate the password.
    assert not User.objects.exists()

    settings.WARREN_BROKER_CONFIG = json.dumps([ORDERS])
    call_command("prepare", stdout=output)
    assert "Sign in as admin with the password" in output.getvalue()
