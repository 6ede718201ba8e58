"""The protocol of /ws/live: states, changes, acknowledging, hiding, unsubscribing."""

import asyncio
import re
import threading
import time
from dataclasses import replace
from typing import Any
from urllib.parse import urlparse

import pytest
from asgiref.sync import sync_to_async
from channels.security.websocket import OriginValidator
from django.db import OperationalError, transaction

from brokers.core.clock import now_ms
from brokers.metrics.series.metrics import Kind
from brokers.polling.models import PollState
from brokers.registry.models import Broker
from dashboard.accounts.models import Role
from dashboard.asgi import list_allowed_websocket_origins
from dashboard.core.cells import Cell, View
from dashboard.shell.live import snapshot_watcher, topics
from dashboard.shell.live.refused import SubscriptionRefused
from dashboard.shell.live.socket import TRY_AGAIN_LATER
from dashboard.shell.live.topics import Topic
from tests.shell.live.client import ClientView, Socket, make_session_client, open_socket
from tests.support.builders import SnapshotObject, append_snapshot, make_broker, make_user, snapshot_queue
from tests.support.waiting import scale_timeout

pytestmark = [pytest.mark.gate, pytest.mark.usefixtures("live_db")]


@transaction.atomic
def store_snapshot(broker: Broker, ready: float, **more: Any) -> None:
    """Store a snapshot of one queue in a single transaction, as polls do, so that it triggers one update."""
    append_snapshot(
        broker,
        {
            Kind.VHOST: [SnapshotObject("", "shop", {"ready": ready, "unacked": 0, "queues": 1})],
            Kind.QUEUE: [snapshot_queue("shop", "orders", ready=ready, unacked=0, consumers=1)],
        },
        whole={"ready": ready, "unacked": 0, "queues": 1},
        **more,
    )


@sync_to_async
def poll_broker(ready: float = 5, broker: Broker | None = None) -> Broker:
    broker = broker or make_broker()
    store_snapshot(broker, ready)
    return broker


@sync_to_async
def make_viewer(*grants: Any) -> Any:
    return make_user(None, *(grants or (Role.VIEWER,)))


async def test_socket_sends_full_state_then_changes() -> None:
    broker, other = await poll_broker(), await poll_broker()
    socket = await open_socket(await make_viewer())
    await socket.subscribe("fleet")
    state = await socket.receive_frame()
    ready = f"b.{broker.pk}.ready"
    assert (state["op"], state["sub"], state["seq"]) == ("state", "page", 1)
    assert state["cells"][ready] == {"text": "5"}
    assert set(state["order"]) == {f"b.{broker.pk}", f"b.{other.pk}"}
    assert abs(state["now_ms"] - time.time() * 1000) < 60_000
    await poll_broker(6, broker)
    change = await socket.receive_until(ready, "6")
    assert change["op"] == "change"
    assert not any(key.startswith(f"b.{other.pk}.") for key in change["cells"])
    assert f"b.{broker.pk}.queues" not in change["cells"]
    await socket.leave()


@pytest.mark.parametrize("topic", ["queue", "overview"])
async def test_numbers_do_not_wait_for_text(topic, monkeypatch) -> None:
    broker = await poll_broker()
    # Another broker's later poll must not hide this broker's numbers.
    await sync_to_async(lambda: store_snapshot(make_broker(), 1, at_ms=now_ms() + 30_000))()
    socket = await open_socket(await make_viewer())
    queue = {"broker": broker.pk, "vhost": "shop", "name": "orders"} if topic == "queue" else {}
    await socket.subscribe(topic, queue | {"range": "1h"})
    state = await socket.receive_frame()
    [ready] = [key for key in state["cells"] if re.fullmatch(rf"[qb]\.{broker.pk}\.(\w+\.)?ready", key)]
    proceed, original = threading.Event(), topics.TOPICS[topic]

    def build_slowly(*arguments):
        assert proceed.wait(scale_timeout(20))
        return original.view(*arguments)

    monkeypatch.setitem(topics.TOPICS, topic, replace(original, view=build_slowly))
    await poll_broker(6, broker)
    numbers = await socket.receive_until(ready, "6")
    proceed.set()
    text = await socket.receive_frame()
    assert text["charts"]
    assert not numbers["cells"].keys() & text.get("cells", {}).keys()
    await socket.leave()


@pytest.mark.parametrize("topic", ["queue", "overview"])
async def test_numbers_arrive_with_their_text_after_an_outage(topic) -> None:
    broker = await poll_broker()
    await PollState.objects.aupdate(failures=3, failing_since_ms=now_ms())
    socket = await open_socket(await make_viewer())
    await socket.subscribe(topic, {"broker": broker.pk, "vhost": "shop", "name": "orders"})
    state = await socket.receive_frame()
    [ready] = [key for key in state["cells"] if re.fullmatch(rf"[qb]\.{broker.pk}\.(\w+\.)?ready", key)]
    await poll_broker(6, broker)
    recovered = await socket.receive_until(ready, "6")
    assert recovered["shape"] != state["shape"]
    await socket.leave()


async def test_frames_are_numbered_consecutively() -> None:
    broker = await poll_broker()
    socket = await open_socket(await make_viewer())
    await socket.subscribe("fleet")
    await socket.subscribe("broker", {"broker": broker.pk}, sub="second")
    seqs = [(await socket.receive_frame())["seq"] for _ in range(2)]
    await poll_broker(6, broker)
    seqs += [(await socket.receive_frame())["seq"] for _ in range(2)]
    assert seqs == [1, 2, 3, 4]
    await socket.leave()


async def test_idle_subscription_gets_no_frames() -> None:
    await poll_broker()
    socket = await open_socket(await make_viewer())
    await socket.subscribe("fleet")
    shown = ClientView().after(await socket.receive_frame())
    assert await socket.is_silent()
    assert shown.cells["page.ready"]["text"] == "5"
    await socket.leave()


async def test_server_waits_for_an_ack_before_sending_more() -> None:
    broker = await poll_broker()
    ready = f"b.{broker.pk}.ready"
    socket = await open_socket(await make_viewer())
    await socket.subscribe("fleet")
    first = await socket.receive_frame(ack=False)
    for count in (6, 7, 8):
        await poll_broker(count, broker)
    assert await socket.is_silent()
    await socket.send_json(op="ack", seq=first["seq"] + 5)
    assert await socket.is_silent(0.4), "an acknowledgement of another frame counted"
    await socket.send_json(op="ack", seq=first["seq"])
    change = await socket.receive_frame()
    assert (change["seq"], change["cells"][ready]["text"]) == (2, "8")
    await socket.leave()


async def test_unacknowledged_subscription_does_not_block_others() -> None:
    broker = await poll_broker()
    socket = await open_socket(await make_viewer())
    await socket.subscribe("fleet")
    await socket.receive_frame(ack=False)
    await socket.subscribe("broker", {"broker": broker.pk}, sub="second")
    assert (await socket.receive_frame())["sub"] == "second"
    await poll_broker(9, broker)
    assert (await socket.receive_frame())["sub"] == "second"
    assert await socket.is_silent(0.5)
    await socket.leave()


async def test_hidden_tab_gets_no_updates_until_it_is_visible() -> None:
    broker = await poll_broker()
    socket = await open_socket(await make_viewer())
    await socket.subscribe("fleet")
    await socket.receive_frame()
    await socket.send_json(op="hide")
    await poll_broker(6, broker)
    await socket.subscribe("broker", {"broker": broker.pk}, sub="second")
    await socket.subscribe("no such topic", sub="third")
    assert await socket.is_silent()
    await socket.send_json(op="show")
    frames = [await socket.receive_frame() for _ in range(3)]
    by_sub = {frame["sub"]: frame for frame in frames}
    assert by_sub["page"]["op"] == by_sub["second"]["op"] == "state"
    assert by_sub["page"]["cells"][f"b.{broker.pk}.ready"]["text"] == "6"
    await socket.leave()


async def test_page_gets_the_current_state_when_it_becomes_visible() -> None:
    await poll_broker()
    socket = await open_socket(await make_viewer())
    await socket.subscribe("fleet")
    await socket.receive_frame(ack=False)
    await socket.send_json(op="hide")
    await socket.send_json(op="show")
    assert (await socket.receive_frame())["op"] == "state"
    await socket.leave()


async def test_unsubscribe_stops_updates() -> None:
    broker = await poll_broker()
    socket = await open_socket(await make_viewer())
    await socket.subscribe("fleet")
    await socket.receive_frame()
    await socket.send_json(op="unsubscribe", sub="page")
    await socket.send_json(op="unsubscribe", sub="never was")
    await poll_broker(6, broker)
    assert await socket.is_silent()
    await socket.leave()


async def test_resubscribe_replaces_the_parameters() -> None:
    one, two = await poll_broker(5), await poll_broker(7)
    socket = await open_socket(await make_viewer())
    await socket.subscribe("broker", {"broker": one.pk})
    assert f"b.{one.pk}.ready" in (await socket.receive_frame())["cells"]
    await socket.subscribe("broker", {"broker": str(two.pk)})
    state = await socket.receive_frame()
    assert state["op"] == "state"
    assert state["cells"][f"b.{two.pk}.ready"]["text"] == "7"
    assert f"b.{one.pk}.ready" not in state["cells"]
    await poll_broker(8, one)
    assert await socket.is_silent(0.6)
    await socket.leave()


async def test_times_use_the_viewers_time_zone() -> None:
    broker = await poll_broker()
    person = await make_viewer()
    clocks = set()
    for zone in ("Asia/Tokyo", "no/such-zone"):
        socket = await open_socket(person, zone=zone)
        await socket.subscribe("broker", {"broker": broker.pk})
        clocks.add((await socket.receive_frame())["cells"]["page.checked"]["text"])
        await socket.leave()
    assert len(clocks) == 2


async def test_identical_views_are_computed_once(monkeypatch: pytest.MonkeyPatch) -> None:
    broker = await poll_broker()
    computed: list[tuple[str, int]] = []

    def view(rights: Any, params: Any, zone: Any, now_ms: int) -> View:
        computed.append((str(zone), now_ms))
        return View({"x": Cell(text=str(now_ms))})

    monkeypatch.setitem(topics.TOPICS, "counted", Topic(view))
    sockets = [await open_socket(await make_viewer()) for _ in range(4)]
    other_rights = await open_socket(await make_viewer((Role.VIEWER, broker)))
    other_zone = await open_socket(await make_viewer(), zone="Asia/Tokyo")
    everybody = [*sockets, other_rights, other_zone]
    for socket in everybody:
        await socket.subscribe("counted")
        await socket.receive_frame()
    # Creating these users also triggers an update, which may arrive late.
    await asyncio.gather(*(socket.drain_frames() for socket in everybody))
    computed.clear()
    await poll_broker(6, broker)
    texts = [(await socket.receive_frame())["cells"]["x"]["text"] for socket in everybody]
    assert len(set(texts[:4])) == 1
    assert len(computed) == 3
    for socket in everybody:
        await socket.leave()


async def test_unreachable_broker_is_reported_to_subscribers() -> None:
    broker = await poll_broker()
    state = f"b.{broker.pk}.state"
    socket = await open_socket(await make_viewer())
    await socket.subscribe("fleet")
    assert (await socket.receive_frame())["cells"][state]["text"] == "No problems"

    @sync_to_async
    def record_failure() -> None:
        poll = broker.poll_state
        poll.failures, poll.failing_since_ms = 2, poll.last_ok_ms
        poll.error_detail = "Nobody listens at 127.0.0.1:9."
        poll.save()

    await record_failure()
    change = await socket.receive_frame()
    assert change["cells"][state]["state"] == "stale"
    assert change["cells"]["page.answered"]["text"] == f"{broker.name} is unreachable."
    assert change["shape"]
    await socket.leave()


@pytest.mark.slow
async def test_broker_is_shown_as_delayed_when_polls_stop() -> None:
    @sync_to_async
    def make_fast_polled_broker() -> Broker:
        broker = make_broker(cadence_s=1)
        store_snapshot(broker, 5, at_ms=time.time_ns() // 1_000_000 - 1500, cadence_ms=1000)
        return broker

    broker = await make_fast_polled_broker()
    socket = await open_socket(await make_viewer())
    await socket.subscribe("collector")
    key = f"b.{broker.pk}.collecting"
    first = await socket.receive_frame()
    if first["cells"][key]["text"] != "Delayed":
        # Nothing is written to the database from here on.
        await socket.receive_until(key, "Delayed")
    await socket.leave()


async def test_database_outage_closes_sockets(monkeypatch: pytest.MonkeyPatch) -> None:
    await poll_broker()
    socket = await open_socket(await make_viewer())
    await socket.subscribe("fleet")
    await socket.receive_frame()

    def raise_database_error(*_: object) -> None:
        raise OperationalError("the connection is lost")

    monkeypatch.setattr(snapshot_watcher, "read_database_state", raise_database_error)
    assert await asyncio.wait_for(socket.wait_for_close_code(), 5) == TRY_AGAIN_LATER


async def test_subscribers_are_notified_of_added_and_removed_brokers() -> None:
    one = await poll_broker()
    socket = await open_socket(await make_viewer())
    await socket.subscribe("fleet")
    before = await socket.receive_frame()
    two = await poll_broker()
    shown = ClientView().after(before)
    while f"b.{two.pk}.ready" not in shown.cells:
        shown = shown.after(await socket.receive_frame())
    assert shown.shape != before["shape"]
    ready = f"b.{one.pk}.ready"
    await sync_to_async(one.delete)()
    gone: list[str] = []
    while ready in shown.cells:
        frame = await socket.receive_frame()
        shown = shown.after(frame)
        gone += frame.get("gone", [])
    assert ready in gone
    assert shown.order == [f"b.{two.pk}"]
    await socket.leave()


async def test_refused_subscription_includes_an_error_message(monkeypatch: pytest.MonkeyPatch) -> None:
    def view(rights: Any, params: Any, zone: Any, now_ms: int) -> View:
        raise SubscriptionRefused("This queue is gone.")

    monkeypatch.setitem(topics.TOPICS, "refusing", Topic(view))
    socket = await open_socket(await make_viewer())
    await socket.subscribe("refusing")
    assert await socket.receive_frame() == {"op": "refused", "sub": "page", "sentence": "This queue is gone."}
    await poll_broker()
    assert await socket.is_silent(0.6), "a refused subscription was computed again"
    await socket.leave()


async def test_topic_exception_is_logged_but_not_disclosed(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    def view(rights: Any, params: Any, zone: Any, now_ms: int) -> View:
        raise ZeroDivisionError("of secret figures")

    monkeypatch.setitem(topics.TOPICS, "failing", Topic(view))
    socket = await open_socket(await make_viewer())
    await socket.subscribe("failing")
    refused = await socket.receive_frame()
    assert refused["op"] == "refused"
    assert "secret" not in refused["sentence"]
    assert "of secret figures" in caplog.text
    await poll_broker()
    await socket.subscribe("fleet")
    assert (await socket.receive_frame())["op"] == "state", "the socket did not survive it"
    await socket.leave()


@pytest.mark.parametrize("origin", ["http://evil.example", "null"])
async def test_socket_from_another_origin_is_rejected(origin: str) -> None:
    browser = await sync_to_async(make_session_client)(await make_viewer())
    socket = Socket(browser.cookies["sessionid"].value, origin=origin)
    assert await socket.handshake() == "websocket.close"


@pytest.mark.parametrize(
    ("origin", "opens"),
    [
        ("https://warren.example.org", True),
        ("https://eu.example.net", True),
        ("http://warren.example.org", False),
        ("https://example.org", False),
        ("http://localhost:8000", True),
    ],
)
def test_socket_origins_match_csrf_trusted_origins(settings: Any, origin: str, opens: bool) -> None:
    settings.CSRF_TRUSTED_ORIGINS = ["https://warren.example.org", "https://*.example.net"]
    assert OriginValidator(None, list_allowed_websocket_origins()).valid_origin(urlparse(origin)) is opens


async def test_unknown_socket_path_is_rejected() -> None:
    assert await Socket(None, path="/ws/other").handshake() == "websocket.close"


@pytest.mark.slow
async def test_keepalives_are_sent_on_request_while_the_watcher_works(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(snapshot_watcher, "KEEPALIVE_INTERVAL_S", 0)
    monkeypatch.setitem(topics.TOPICS, "quiet", Topic(lambda *_: View({})))
    socket = await open_socket(await make_viewer())
    await socket.subscribe("quiet", sub="without keepalive")
    await socket.send_json(op="subscribe", sub="page", topic="quiet", keepalive=True)
    received = [await socket.receive_frame() for _ in range(5)]
    assert [frame["seq"] for frame in received] == [1, 2, 3, 4, 5]
    assert {(frame["op"], frame["sub"]) for frame in received[2:]} == {("change", "page")}
    assert received[-1].keys() == {"op", "sub", "seq", "now_ms"}

    monkeypatch.setattr(snapshot_watcher, "read_database_state", lambda *_: 1 / 0)
    await socket.drain_frames()
    assert await socket.is_silent(3)
    await socket.leave()
