"""Each entry point decides a replay's permissions once, before it connects to a broker."""

import inspect
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from unittest.mock import patch

import pytest

from brokers.jobs.models import Job
from brokers.messages.ledger.spec import REPLAY, DeleteSpec, ReplaySpec, Target
from brokers.messages.models import ArchivedMessage
from brokers.messages.store import storage
from brokers.rabbitmq.amqp.channel import Delivery
from dashboard.accounts import audit, guards
from dashboard.accounts.models import AuditEntry, Grant, Permission, Role
from dashboard.accounts.rights import Rights
from dashboard.common.confirmations.contract import NO_CONSENT
from dashboard.integrations.mcp.caller import ToolCallError
from dashboard.integrations.mcp.write_tools import replay_messages
from dashboard.messages.actions import replay_request, replays
from dashboard.messages.actions.replay_authorization import authorize_replay
from dashboard.messages.actions.replay_request import JobRequest
from tests.integrations.mcp.test_acting_tools import extract_confirmation_code, set_caller
from tests.messages.pages.conftest import register_queue
from tests.messages.replays.dialogs import Dialog
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_broker, make_user
from tests.support.messages.dead_letters import run_job_inline
from tests.support.warren.pages import signed_in

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]


@contextmanager
def expect_decisions(*vhosts):
    """Expect one replay permission check per vhost. Checks that only show or hide a button don't count."""
    checked = []
    has_permission = Rights.has_permission

    def record(rights, permission, broker_id=None, vhost=None, queue=None):
        caller = inspect.currentframe().f_back.f_globals["__name__"]
        if permission is Permission.REPLAY and caller in {guards.__name__, audit.__name__}:
            checked.append(vhost)
        return has_permission(rights, permission, broker_id, vhost, queue)

    with patch.object(Rights, "has_permission", record):
        yield
    assert sorted(checked) == sorted(vhosts)


@pytest.fixture
def api():
    return make_api_client(make_user("root", Role.ADMINISTRATOR))


@pytest.fixture
def source(watched_broker, vhost, shop):
    """A broker whose queue `dead` has one message, and another in the archive."""
    shop.dead_letter([b"a"])
    storage.insert_messages(watched_broker, vhost, "dead", [Delivery(1, False, b"", b"work", b"\0\0", b"b")], "")
    register_queue(watched_broker, vhost, "dead")
    return watched_broker


@pytest.fixture
def untouched_broker():
    """A broker that no replay may connect to or start on."""
    with patch.object(replay_request, "connect", side_effect=AssertionError("Connected to the broker")):
        yield make_broker("shop")
    assert not Job.objects.exists()


@pytest.mark.parametrize("page", ["replay?", "replay?archived=1&to=queue&to_queue=work&", "archive?", "delete?"])
def test_dialog_decides_once(source, vhost, api, page):
    with expect_decisions(vhost):
        dialog = Dialog(signed_in(api.user), f"/brokers/{source.pk}/dead-letters/{page}vhost={vhost}&name=dead")
    for step in ("", "try", "start"):
        with expect_decisions(vhost):
            dialog = dialog.submit(do=step, typed="dead")
    assert dialog.status == 302


def test_edit_and_move_to_archive_decide_once(source, vhost, api):
    client = signed_in(api.user)
    base = f"/brokers/{source.pk}/dead-letters"
    dialog = Dialog(client, f"{base}/edit?vhost={vhost}&letter={ArchivedMessage.objects.get().pk}")
    for remove_original in (None, "on"):
        with expect_decisions(vhost):
            assert dialog.submit(queue="work", remove_original=remove_original).status == 302
    run_job_inline(Job.objects.get(kind=REPLAY))
    with expect_decisions(vhost):
        assert client.post(f"{base}/move-to-archive?vhost={vhost}&name=dead", {"shown": 1}).status_code == 302


@pytest.mark.parametrize("inbox", [False, True])
def test_api_and_undo_decide_once(source, vhost, api, inbox):
    body = {"broker_id": source.pk, "vhost": vhost, "queue": "dead", "inbox": inbox, "to_queue": "work"}
    with expect_decisions(vhost, "/"):
        assert api.status("/replays", "POST", body | {"dry_run": True, "to_vhost": "/", "to_queue": None}) == 200
    with expect_decisions(vhost):
        assert api.status("/replays", "POST", body) == 201
    first = run_job_inline(Job.objects.latest("pk"))
    with expect_decisions(vhost):
        assert api.status("/replays", "POST", body | {"undo_of": first.pk}) == 201
    second = run_job_inline(Job.objects.latest("pk"))
    with expect_decisions(vhost):
        assert api.status(f"/replays/{second.pk}/put-back", "POST") == 201


def test_mcp_tool_decides_once(source, vhost):
    set_caller(Role.OPERATOR, Permission.REPLAY)
    with expect_decisions(vhost):
        code = extract_confirmation_code(replay_messages(source.name, vhost, "dead"))
    with expect_decisions(vhost):
        assert "started" in replay_messages(source.name, vhost, "dead", confirm=code)


def test_denials_come_before_any_broker_read(untouched_broker):
    user = make_user("otto", (Role.OPERATOR, untouched_broker, "mine"), (Role.VIEWER, untouched_broker, "visible"))
    Grant.objects.filter(user=user, role=Role.OPERATOR).update(may_replay=True)
    api = make_api_client(user)
    client = signed_in(user)
    base = f"/brokers/{untouched_broker.pk}/dead-letters"
    for place, to_broker, status in (
        ({"vhost": "visible"}, untouched_broker, 403),
        ({"vhost": "hidden"}, untouched_broker, 404),
        ({"vhost": "mine", "to_vhost": "visible"}, untouched_broker, 403),
        ({"vhost": "mine", "to_vhost": "hidden"}, untouched_broker, 404),
        ({"vhost": "mine"}, make_broker("quagga"), 404),
    ):
        body = {"broker_id": untouched_broker.pk, "queue": "dead", "to_broker_id": to_broker.pk, **place}
        for response in (
            api.call("POST", "/replays", body | {"dry_run": True}),
            api.call("POST", "/replays", body),
            client.post(f"{base}/replay", {"name": "dead", "to_broker": to_broker.pk, "do": "start", **place}),
        ):
            assert response.status_code == status, place
            assert b"quagga" not in response.content
    assert client.post(f"{base}/delete", {"vhost": "mine", "name": "dead"}).status_code == 403
    entries = AuditEntry.objects.filter(action__startswith="letters.").order_by("pk")
    assert list(entries.values_list("action", "via", "vhost", "subject", "outcome")) == [
        ("letters.dry_run", "api", "visible", "dead", "refused"),
        ("letters.replay", "api", "visible", "dead", "refused"),
    ]


def test_mcp_denial_is_audited(untouched_broker):
    set_caller(Role.OPERATOR, Permission.PEEK)
    with pytest.raises(ToolCallError, match="Replaying, archiving or publishing"):
        replay_messages(untouched_broker.name, "/", "dead", confirm="code")
    entry = AuditEntry.objects.get()
    assert (entry.action, entry.outcome, entry.intent["to_vhost"]) == ("letters.replay", "refused", "/")


def test_decision_covers_no_other_source_target_or_deletion(untouched_broker):
    broker = untouched_broker
    request = JobRequest(broker, ReplaySpec("/", "dead"), broker)
    access = authorize_replay(audit.get_command_line_actor(), request)
    for change in (
        {"spec": ReplaySpec("b", "dead", target=Target(vhost="/"))},
        {"spec": ReplaySpec("/", "dead", target=Target(vhost="b"))},
        {"target_broker": make_broker()},
        {"spec": DeleteSpec("/", "dead")},
    ):
        start = partial(replays.start_audited_replay, consent=NO_CONSENT)
        for action in (start, replays.simulate_replay, replays.refresh_dry_run):
            with pytest.raises(guards.RefusedError):
                action(access, replace(request, **change))
