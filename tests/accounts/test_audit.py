"""Audited actions record their intent first and their outcome afterwards, with secrets redacted."""

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from django.conf import settings
from django.db import transaction
from django.test import RequestFactory
from hypothesis import given
from hypothesis import strategies as st

from dashboard.accounts.audit import (
    HIDDEN,
    ActionRefusedError,
    ActionSource,
    act,
    get_command_line_actor,
    get_request_actor,
    redact_secrets,
)
from dashboard.accounts.guards import RefusedError
from dashboard.accounts.models import AuditEntry, Grant, Permission, Role, User
from tests.support.builders import make_broker, make_user
from tests.support.cases import all_cases


def _make_request(user: User) -> RequestFactory:
    request = RequestFactory().post("/", REMOTE_ADDR="192.0.2.7", HTTP_X_FORWARDED_FOR="198.51.100.1")
    request.user = user
    return request


@pytest.mark.django_db
def test_action_is_logged_before_it_runs() -> None:
    broker = make_broker("shop")
    user = make_user("mara", (Role.OPERATOR, broker))
    with act(
        get_request_actor(_make_request(user)),
        "broker.pause",
        needs=Role.OPERATOR,
        broker=broker,
        subject="shop",
        intent={"why": "x"},
    ) as running:
        entry = AuditEntry.objects.get()
        assert (entry.who, entry.via, entry.action, entry.broker_name) == ("mara", "page", "broker.pause", "shop")
        assert entry.intent == {"why": "x"}
        assert entry.address == "192.0.2.7"
        assert (entry.outcome, entry.finished_at) == ("", None)
        running.detail = "Paused."
    entry.refresh_from_db()
    assert (entry.outcome, entry.detail) == ("done", "Paused.")
    assert entry.finished_at is not None


@pytest.mark.django_db
def test_action_without_permission_is_refused_and_logged() -> None:
    broker = make_broker("shop")
    ran = False
    with (
        pytest.raises(RefusedError, match=r"operator role on shop\. Your role is viewer"),
        act(
            get_request_actor(_make_request(make_user("noor", (Role.VIEWER, broker)))),
            "x",
            needs=Role.OPERATOR,
            broker=broker,
        ),
    ):
        ran = True
    assert not ran
    entry = AuditEntry.objects.get()
    assert (entry.outcome, entry.who) == ("refused", "noor")
    assert entry.finished_at is not None


@pytest.mark.django_db
def test_action_can_require_a_permission_instead_of_role() -> None:
    broker, user = make_broker("shop"), make_user("mara", Role.OPERATOR)
    with (
        pytest.raises(RefusedError, match=r"Purging messages on vhost tenant-a of shop requires"),
        act(
            get_request_actor(_make_request(user)),
            "queue.purge",
            needs=None,
            permission=Permission.PURGE,
            broker=broker,
            vhost="tenant-a",
        ),
    ):
        pass
    Grant.objects.update(may_purge=True)
    with act(
        get_request_actor(_make_request(user)),
        "queue.purge",
        needs=None,
        permission=Permission.PURGE,
        broker=broker,
        vhost="tenant-a",
    ):
        pass
    assert list(AuditEntry.objects.values_list("outcome", flat=True)) == ["done", "refused"]


@pytest.mark.django_db
def test_refusals_and_failures_are_logged_differently() -> None:
    class BrokerSaysNoError(Exception):
        detail = "shop refused it: 403."

    for error, outcome, detail in (
        (ActionRefusedError("It has 2 consumers."), "refused", "It has 2 consumers."),
        (BrokerSaysNoError("password=hunter2"), "failed", "shop refused it: 403."),
        (ValueError("hunter2"), "failed", "Interrupted: ValueError. Changes made before that remain."),
        (KeyboardInterrupt(), "failed", "Interrupted: KeyboardInterrupt. Changes made before that remain."),
    ):
        with pytest.raises(type(error)), act(get_command_line_actor(), "x", needs=Role.ADMINISTRATOR):
            raise error
        entry = AuditEntry.objects.first()
        assert entry is not None
        assert (entry.outcome, entry.detail) == (outcome, detail)


@pytest.mark.django_db
def test_audit_entry_survives_user_and_broker_deletion() -> None:
    broker, user = make_broker("shop"), make_user("mara", Role.ADMINISTRATOR)
    with act(
        get_request_actor(_make_request(user), ActionSource.API),
        "broker.remove",
        needs=Role.ADMINISTRATOR,
        broker=broker,
    ):
        broker.delete()
    user.delete()
    entry = AuditEntry.objects.get()
    assert (entry.who, entry.broker_name, entry.user, entry.broker, entry.outcome) == (
        "mara",
        "shop",
        None,
        None,
        "done",
    )


@pytest.mark.django_db(transaction=True)
def test_action_refuses_to_run_inside_a_transaction() -> None:
    with pytest.raises(RuntimeError), transaction.atomic(), act(get_command_line_actor(), "x", needs=None):
        pass
    assert not AuditEntry.objects.exists()


@pytest.mark.django_db(transaction=True)
@pytest.mark.faults
def test_killed_action_leaves_an_entry_without_outcome() -> None:
    code = (
        "import django, os, signal; django.setup()\n"
        "from dashboard.accounts.audit import act, get_command_line_actor\n"
        "with act(get_command_line_actor(), 'queue.purge', needs=None, subject='orders'):\n"
        "    os.kill(os.getpid(), signal.SIGKILL)\n"
    )
    environment = {
        **{name: value for name, value in os.environ.items() if not name.startswith("WARREN_")},
        "DJANGO_SETTINGS_MODULE": "dashboard.settings",
        "WARREN_DATA_DIR": str(settings.WARREN_DATA_DIR),
        "WARREN_DATABASE_URL": f"sqlite:///{settings.DATABASES['default']['NAME']}",
    }
    root = Path(__file__).parents[2]
    killed = subprocess.run([sys.executable, "-c", code], env=environment, cwd=root, check=False, capture_output=True)
    assert killed.returncode == -signal.SIGKILL, killed.stderr
    entry = AuditEntry.objects.get()
    assert (entry.action, entry.subject, entry.outcome) == ("queue.purge", "orders", "")


@pytest.mark.django_db
def test_audit_entry_stores_malformed_and_long_names() -> None:
    name = "\x00<script>\ud800\u202e" + "🐇" * 300
    with act(get_command_line_actor(), "x", needs=None, vhost=name, subject=name, intent={name: name}):
        pass
    entry = AuditEntry.objects.get()
    assert len(entry.vhost) == len(entry.subject) == 255
    assert entry.subject.startswith("\N{SYMBOL FOR NULL}<script>?\u202e🐇")


@all_cases(
    ("given_intent", "stored"),
    [
        (
            {"password": "x", "New_Password1": "y", "api_token": "z"},
            {"password": HIDDEN, "New_Password1": HIDDEN, "api_token": HIDDEN},
        ),
        ({"password": ""}, {"password": ""}),
        ({"url": "https://u:p@ss@rabbit:15672/x"}, {"url": "https://rabbit:15672/x"}),
        ({"deep": [{"client_secret": {"a": 1}}]}, {"deep": [{"client_secret": HIDDEN}]}),
        ({"note": "used wrn_abcdefghijklmnop"}, {"note": f"used {HIDDEN}"}),
        # The 12-character prefix that identifies a token on pages.
        ({"note": "begins with wrn_abcdefgh"}, {"note": "begins with wrn_abcdefgh"}),
        ({"header": "Authorization: Basic dXNlcjpwYXNzd29yZA=="}, {"header": f"Authorization: {HIDDEN}"}),
        (
            {"routing_key": "orders.new", "count": 3, "on": True, "none": None},
            {"routing_key": "orders.new", "count": 3, "on": True, "none": None},
        ),
    ],
)
def test_redaction_hides_secrets(given_intent: dict[str, object], stored: dict[str, object]) -> None:
    assert redact_secrets(given_intent) == stored


@given(
    st.recursive(
        st.none() | st.booleans() | st.integers() | st.text(),
        lambda inner: st.lists(inner) | st.dictionaries(st.text(), inner),
        max_leaves=12,
    )
)
def test_redaction_is_idempotent(value: object) -> None:
    assert redact_secrets(redact_secrets(value)) == redact_secrets(value)
