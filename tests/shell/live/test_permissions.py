"""Tests for authentication and permissions on the live socket."""

import json
from typing import Any

import pytest
from asgiref.sync import sync_to_async

from brokers.metrics.series.metrics import Kind
from brokers.registry.details import NodeDetail
from brokers.registry.models import Broker
from dashboard.accounts.models import Grant, Role, User
from dashboard.shell.live import socket as live
from tests.shell.live.client import Socket, make_session_client, open_socket
from tests.support.builders import SnapshotObject, append_snapshot, make_broker, make_user, snapshot_queue

pytestmark = [pytest.mark.gate, pytest.mark.usefixtures("live_db")]


@sync_to_async
def poll_broker(ready: float = 5, broker: Broker | None = None) -> Broker:
    """Make a broker with a node and the vhosts `mine` and `theirs`, and write a snapshot."""
    broker = broker or make_broker()
    append_snapshot(
        broker,
        {
            Kind.NODE: [
                SnapshotObject(
                    "", "rabbit@theirs-host", {"running": 1, "memory_used": 1, "memory_limit": 4}, NodeDetail()
                )
            ],
            Kind.VHOST: [
                SnapshotObject("", "mine", {"ready": ready, "unacked": 1, "queues": 1}),
                SnapshotObject("", "theirs", {"ready": 1000, "unacked": 1000, "queues": 1}),
            ],
            Kind.QUEUE: [
                snapshot_queue("mine", "orders", ready=ready, unacked=1, consumers=0),
                snapshot_queue("theirs", "secret", ready=1000, unacked=1000, consumers=0),
            ],
        },
        whole={"ready": 1000 + ready, "unacked": 1001, "queues": 2, "connections": 77},
    )
    return broker


@sync_to_async
def create_user(*grants: Any) -> User:
    return make_user(None, *grants)


@sync_to_async
def revoke_grants(user: User, *brokers: Broker) -> None:
    found = Grant.objects.filter(user=user)
    for grant in found.filter(broker__in=brokers) if brokers else found:
        grant.delete()


async def test_anonymous_socket_closes_with_4401() -> None:
    for session in (None, "made-up"):
        socket = await Socket(session).open()
        assert await socket.wait_for_close_code() == 4401


async def test_user_with_a_temporary_password_cannot_connect() -> None:
    user = await create_user(Role.VIEWER)
    browser = await sync_to_async(make_session_client)(user)
    user.must_change_password = True
    await sync_to_async(user.save)()
    socket = await Socket(browser.cookies["sessionid"].value).open()
    assert await socket.wait_for_close_code() == 4401


async def test_restricted_user_receives_only_their_vhost() -> None:
    broker, other = await poll_broker(), await poll_broker(6)
    socket = await open_socket(await create_user((Role.VIEWER, broker, "mine")))
    await socket.subscribe("fleet", sub="fleet")
    await socket.subscribe("broker", {"broker": broker.pk}, sub="broker")
    await socket.subscribe("collector", sub="collector")
    for _ in range(3):
        text = json.dumps(frame := await socket.receive_frame())
        assert "theirs" not in text
        assert "1,00" not in text
        assert "77" not in {cell.get("text") for cell in frame["cells"].values()}
        assert not any(key.startswith((f"b.{other.pk}.", "n.")) for key in frame["cells"])
        if frame["sub"] != "collector":
            assert frame["cells"][f"b.{broker.pk}.ready"]["text"] == "5"
    await poll_broker(7, broker)
    for _ in range(2):
        text = json.dumps(await socket.receive_frame())
        assert "theirs" not in text
        assert "1,00" not in text
    await socket.leave()


async def test_missing_and_forbidden_brokers_get_same_error() -> None:
    broker, other = await poll_broker(), await poll_broker()
    socket = await open_socket(await create_user((Role.VIEWER, broker)))
    details = set()
    for wanted in (other.pk, 10**9):
        await socket.subscribe("broker", {"broker": wanted})
        refused = await socket.receive_frame()
        assert refused["op"] == "refused"
        details.add(refused["sentence"])
    assert len(details) == 1
    await socket.leave()


@pytest.mark.parametrize("wanted", [None, True, -1, 0, 2**70, "x", "1 OR 1", [1], {"a": 1}, 1.5])
async def test_invalid_broker_id_is_refused(wanted: Any) -> None:
    socket = await open_socket(await create_user(Role.VIEWER))
    await socket.subscribe("broker", {"broker": wanted})
    assert (await socket.receive_frame())["op"] == "refused"
    await socket.leave()


async def test_revoking_access_ends_the_subscription() -> None:
    broker = await poll_broker()
    user = await create_user((Role.VIEWER, broker))
    socket = await open_socket(user)
    await socket.subscribe("broker", {"broker": broker.pk})
    await socket.receive_frame()
    await revoke_grants(user)
    refused = await socket.receive_frame()
    assert (refused["op"], refused["sub"]) == ("refused", "page")
    await poll_broker(9, broker)
    assert await socket.is_silent()
    await socket.leave()


async def test_revoking_access_removes_the_rows_of_that_broker() -> None:
    broker, other = await poll_broker(), await poll_broker()
    user = await create_user((Role.VIEWER, broker), (Role.VIEWER, other))
    socket = await open_socket(user)
    await socket.subscribe("fleet")
    await socket.receive_frame()
    await revoke_grants(user, other)
    change = await socket.receive_frame()
    assert f"b.{other.pk}.ready" in change["gone"]
    assert change["order"] == [f"b.{broker.pk}"]
    await socket.leave()


async def test_reduced_permissions_apply_immediately() -> None:
    broker = await poll_broker()
    user = await create_user((Role.VIEWER, broker))
    socket = await open_socket(user)
    await socket.subscribe("broker", {"broker": broker.pk})
    assert (await socket.receive_frame())["cells"][f"b.{broker.pk}.ready"]["text"] == "1,005"

    @sync_to_async
    def narrow_grant() -> None:
        grant = Grant.objects.get(user=user)
        grant.vhost_pattern = "mine"
        grant.save()

    await narrow_grant()
    change = await socket.receive_frame()
    assert change["cells"][f"b.{broker.pk}.ready"]["text"] == "5"
    assert any(key.startswith("n.") for key in change["gone"])
    await socket.leave()


async def test_new_permissions_apply_immediately() -> None:
    broker = await poll_broker()
    user = await create_user()
    socket = await open_socket(user)
    await socket.subscribe("fleet")
    assert f"b.{broker.pk}.ready" not in (await socket.receive_frame())["cells"]
    await sync_to_async(Grant.objects.create)(user=user, role=Role.VIEWER)
    assert f"b.{broker.pk}.ready" in (await socket.receive_frame())["cells"]
    await socket.leave()


@pytest.mark.parametrize("how", ["sign out", "deactivate", "remove", "new password", "temporary password"])
async def test_ending_a_session_closes_its_socket(how: str) -> None:
    await poll_broker()
    user = await create_user(Role.VIEWER)
    browser = await sync_to_async(make_session_client)(user)
    socket = await Socket(browser.cookies["sessionid"].value).open()
    await socket.subscribe("fleet")
    await socket.receive_frame()

    @sync_to_async
    def end_session() -> None:
        if how == "sign out":
            browser.logout()
        elif how == "remove":
            user.delete()
        else:
            user.is_active = how != "deactivate"
            user.must_change_password = how == "temporary password"
            if how == "new password":
                user.set_password("another-long-password")
            user.save()

    await end_session()
    assert await socket.wait_for_close_code() == 4401


async def test_expired_session_is_detected_by_periodic_check(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(live, "LOOK_AGAIN_S", 0.3)
    await poll_broker()
    user = await create_user(Role.VIEWER)
    browser = await sync_to_async(make_session_client)(user)
    socket = await Socket(browser.cookies["sessionid"].value).open()
    await socket.subscribe("fleet")
    await socket.receive_frame()
    # Deleting a session row doesn't increment the permission epoch.
    await sync_to_async(browser.session.delete)()
    assert await socket.wait_for_close_code() == 4401


async def test_signing_out_does_not_disconnect_other_users() -> None:
    await poll_broker()
    one, two = await create_user(Role.VIEWER), await create_user(Role.VIEWER)
    browser = await sync_to_async(make_session_client)(one)
    leaving = await Socket(browser.cookies["sessionid"].value).open()
    staying = await open_socket(two)
    await staying.subscribe("fleet")
    await staying.receive_frame()
    await sync_to_async(browser.logout)()
    assert await leaving.wait_for_close_code() == 4401
    broker = await poll_broker()
    while f"b.{broker.pk}.ready" not in (await staying.receive_frame())["cells"]:
        pass
    await staying.leave()
