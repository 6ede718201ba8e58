"""Tests that invalid socket messages get an error message and eventually close the socket."""

import asyncio
from contextlib import suppress
from typing import Any

import pytest
from asgiref.sync import sync_to_async
from hypothesis import given
from hypothesis import strategies as st

from dashboard.accounts.models import Role
from dashboard.shell.live.messages import (
    LONGEST_MESSAGE,
    MOST_FAULTS,
    MOST_SUBSCRIPTIONS,
    InvalidMessage,
    Message,
    parse_message,
)
from dashboard.shell.live.socket import serve_websocket
from tests.shell.live.client import Socket, make_session_client, open_socket
from tests.support.builders import make_user

WRONG: list[dict[str, Any]] = [
    {"text": ""},
    {"text": "{"},
    {"text": "[]"},
    {"text": "null"},
    {"text": "[" * 5000},
    {"text": '"subscribe"'},
    {"text": "{}"},
    {"text": '{"op":"drop tables"}'},
    {"text": '{"op":"subscribe"}'},
    {"text": '{"op":"subscribe","sub":"","topic":"fleet"}'},
    {"text": '{"op":"subscribe","sub":"page","topic":7}'},
    {"text": '{"op":"subscribe","sub":"page","topic":"fleet","params":[]}'},
    {"text": '{"op":"ack","seq":"1"}'},
    {"text": '{"op":"ack","seq":1e999}'},
    {"text": '{"op":"subscribe","sub":"\ud800","topic":"fleet"}'},
    {"text": '{"op":"ack","seq":1,"x":"' + "x" * LONGEST_MESSAGE + '"}'},
    {"bytes": b"\x00\xff"},
]


async def open_viewer_socket() -> Socket:
    return await open_socket(await sync_to_async(make_user)(None, Role.VIEWER))


@pytest.mark.usefixtures("live_db")
async def test_invalid_websocket_message_gets_an_error_response(caplog: pytest.LogCaptureFixture) -> None:
    socket = await open_viewer_socket()
    for message in WRONG:
        await socket.send_raw(**message)
        refused = await socket.receive_frame()
        assert set(refused) == {"op", "sentence"}, message
        assert refused["op"] == "refused"
        assert refused["sentence"].endswith(".")
    await socket.subscribe("fleet")
    assert (await socket.receive_frame())["op"] == "state"
    assert "Traceback" not in caplog.text
    await socket.leave()


@pytest.mark.usefixtures("live_db")
async def test_repeated_invalid_messages_close_the_socket() -> None:
    socket = await open_viewer_socket()
    for _ in range(MOST_FAULTS):
        await socket.send_raw(text="?")
    assert await socket.wait_for_close_code() == 4400


@pytest.mark.usefixtures("live_db")
async def test_closed_socket_sends_nothing() -> None:
    socket = await open_viewer_socket()
    await socket.subscribe("fleet")
    for _ in range(MOST_FAULTS + 5):
        await socket.send_raw(text="?")
    assert await socket.wait_for_close_code() == 4400
    assert socket.communicator.output_queue.empty()


@pytest.mark.usefixtures("live_db")
async def test_disconnect_during_send_logs_no_error(caplog: pytest.LogCaptureFixture) -> None:
    user = await sync_to_async(make_user)(None, Role.VIEWER)
    browser = await sync_to_async(make_session_client)(user)
    told = asyncio.Queue[dict[str, Any]]()
    told.put_nowait({"type": "websocket.connect"})
    told.put_nowait({"type": "websocket.receive", "text": '{"op":"subscribe","sub":"page","topic":"fleet"}'})
    sent: list[str] = []

    async def send(event: dict[str, Any]) -> None:
        sent.append(event["type"])
        if event["type"] != "websocket.accept":
            # ASGI servers raise an OSError subclass if the client has disconnected.
            raise BrokenPipeError

    scope = {"cookies": {"sessionid": browser.cookies["sessionid"].value}}
    async with asyncio.timeout(20):
        await serve_websocket(scope, told.get, send)
    assert sent == ["websocket.accept", "websocket.send"]
    assert not [record for record in caplog.records if record.levelname == "ERROR"]


@pytest.mark.usefixtures("live_db")
async def test_subscription_over_the_limit_is_refused() -> None:
    socket = await open_viewer_socket()
    for number in range(MOST_SUBSCRIPTIONS):
        await socket.subscribe("fleet", sub=f"s{number}")
        assert (await socket.receive_frame())["op"] == "state"
    await socket.subscribe("fleet", sub="one too many")
    refused = await socket.receive_frame()
    assert (refused["op"], refused["sub"]) == ("refused", "one too many")
    await socket.subscribe("fleet", sub="s0")
    assert (await socket.receive_frame())["op"] == "state"
    await socket.leave()


@pytest.mark.usefixtures("live_db")
async def test_unknown_topic_is_refused() -> None:
    socket = await open_viewer_socket()
    await socket.subscribe("__class__")
    assert (await socket.receive_frame())["op"] == "refused"
    await socket.leave()


@pytest.mark.usefixtures("live_db")
async def test_invalid_chart_url_leaves_the_socket_open() -> None:
    socket = await open_viewer_socket()
    await socket.subscribe("explore", {"address": "&".join(f"s{number}=1" for number in range(200))})
    assert "URL is invalid" in (await socket.receive_frame())["sentence"]
    await socket.subscribe("fleet")
    assert (await socket.receive_frame())["op"] == "state"
    await socket.leave()


@given(st.text(max_size=200) | st.just(None))
def test_parser_never_crashes_on_arbitrary_text(text: str | None) -> None:
    with suppress(InvalidMessage):
        assert isinstance(parse_message(text), Message)
