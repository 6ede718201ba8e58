"""Tests the HTTP parser that the web process is started with."""

import asyncio
from contextlib import asynccontextmanager

from uvicorn import Config, Server
from uvicorn.main import main

from dashboard.install.supervisor.processes import list_processes

HEAD = b"PUT / HTTP/1.1\r\nHost: warren\r\nConnection: Upgrade, HTTP2-Settings\r\nUpgrade: h2c\r\n"


async def echo(_scope, receive, send):
    messages = [await receive()]
    while messages[-1]["more_body"]:
        messages.append(await receive())
    await send({"type": "http.response.start", "status": 200})
    await send({"type": "http.response.body", "body": b"<%b>" % b"".join(message["body"] for message in messages)})


@asynccontextmanager
async def connect():
    options = main.make_context("uvicorn", list_processes()[0].argv[3:]).params
    parser = {name: options[name] for name in ("http", "h11_max_incomplete_event_size")}
    server = Server(Config(echo, port=0, log_config=None, lifespan="off", **parser))
    serving = asyncio.create_task(server.serve())
    try:
        async with asyncio.timeout(30):
            while not server.started:  # noqa: ASYNC110 - uvicorn has no event for this
                await asyncio.sleep(0.01)
            reader, writer = await asyncio.open_connection(*server.servers[0].sockets[0].getsockname())
            yield reader, writer
            writer.close()
    finally:
        server.should_exit = True
        await serving


async def test_declined_upgrade_keeps_the_body_and_the_connection():
    async with connect() as (reader, writer):
        for request, ending in (
            (HEAD + b"Content-Length: 2\r\n\r\n{}", b"<{}>"),
            (HEAD + b"\r\n", b"<>"),
            (HEAD + b"Transfer-Encoding: chunked\r\n\r\n1\r\na\r\n0\r\n\r\n", b"<a>"),
            # This body arrives after the headers.
            (HEAD + b"Content-Length: 4\r\nExpect: 100-continue\r\nConnection: close\r\n\r\n", b"100 Continue"),
            (b"late", b"<late>"),
        ):
            writer.write(request)
            assert b"HTTP/1.1 400" not in await reader.readuntil(ending)


async def test_large_headers_can_arrive_in_parts():
    async with connect() as (reader, writer):
        writer.write(b"GET / HTTP/1.1\r\nHost: warren\r\nCookie: " + b"a" * 60_000)
        await asyncio.sleep(0.1)
        writer.write(b"\r\n\r\n")
        assert (await reader.readline()).startswith(b"HTTP/1.1 200")
