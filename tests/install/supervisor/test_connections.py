"""Database connections of the web process."""

import asyncio
import sqlite3
from collections.abc import Iterator
from typing import Any

import dj_database_url
import pytest
from asgiref.testing import ApplicationCommunicator
from django.db import connection
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.backends.signals import connection_created

from dashboard.asgi import application
from dashboard.core.config.postgresql.base import DatabaseWrapper as PostgresWrapper
from dashboard.core.config.reused_connections import MAX_IDLE
from dashboard.core.config.sqlite3.base import DatabaseWrapper
from tests.support.builders import make_user
from tests.support.servers.postgres import make_cluster
from tests.support.waiting import scale_timeout

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.fixture
def opened() -> Iterator[list[BaseDatabaseWrapper]]:
    """Connections that were opened since the test began."""
    found: list[BaseDatabaseWrapper] = []

    def note(connection: BaseDatabaseWrapper, **_: Any) -> None:
        found.append(connection)

    connection_created.connect(note)
    yield found
    connection_created.disconnect(note)


async def get(path: str) -> int:
    scope = {
        "type": "http",
        "http_version": "1.1",
        "method": "GET",
        "path": path,
        "query_string": b"",
        "headers": [(b"host", b"localhost")],
        "client": ("127.0.0.1", 9),
        "server": ("127.0.0.1", 8000),
    }
    asked = ApplicationCommunicator(application, scope)
    await asked.send_input({"type": "http.request", "body": b"", "more_body": False})
    status = (await asked.receive_output(timeout=scale_timeout(20)))["status"]
    await asked.wait(timeout=scale_timeout(20))
    return int(status)


def test_each_request_releases_its_database_connection(opened: list[BaseDatabaseWrapper]) -> None:
    make_user("mara")
    opened.clear()

    async def several() -> list[int]:
        return await asyncio.gather(*(get("/account/sign-in") for _ in range(8)))

    assert asyncio.run(several()) == [200] * 8
    assert len(opened) == 8
    assert not [one for one in opened if one.connection is not None]


@pytest.fixture
def connect(tmp_path):
    def open_connection():
        options = {"init_command": "PRAGMA journal_mode=WAL"}
        wrapper = DatabaseWrapper(connection.settings_dict | {"NAME": str(tmp_path / "db"), "OPTIONS": options})
        wrapper.cursor().execute("CREATE TABLE IF NOT EXISTS numbers AS VALUES (1), (2), (3)")
        return wrapper

    yield open_connection
    for _ in range(MAX_IDLE):
        open_connection().close()


def test_reused_sqlite_connection_sees_new_rows_after_an_unfinished_read(connect):
    reader, writer = connect(), connect()
    raw, unfinished = reader.connection, reader.cursor().execute("SELECT * FROM numbers")
    assert unfinished.fetchone() == (1,)
    reader.release()
    writer.cursor().execute("INSERT INTO numbers VALUES (4)")
    writer.close()
    later = connect()
    assert later.connection is raw
    assert later.cursor().execute("SELECT count(*) FROM numbers").fetchone() == (4,)
    later.close()


def test_sqlite_connections_in_a_transaction_or_over_the_limit_are_closed(connect):
    wrappers = [connect() for _ in range(MAX_IDLE + 2)]
    in_transaction, *kept, extra = (wrapper.connection for wrapper in wrappers)
    in_transaction.execute("BEGIN")
    for wrapper in wrappers:
        wrapper.release()
    assert [raw.execute("SELECT 1").fetchone() for raw in kept] == [(1,)] * MAX_IDLE
    for raw in (in_transaction, extra):
        with pytest.raises(sqlite3.ProgrammingError, match="closed"):
            raw.execute("SELECT 1")


@pytest.mark.gate
def test_postgresql_connection_is_reused_until_it_breaks_or_is_old(clock):
    cluster = make_cluster()
    settings = connection.settings_dict | dj_database_url.parse(cluster.create_database(), conn_max_age=60)

    def serve_request(sql="SELECT pg_backend_pid()", *, open_cursor=PostgresWrapper.cursor, is_finished=True):
        wrapper = PostgresWrapper(settings | {"OPTIONS": {}}, "request")
        with open_cursor(wrapper) as cursor:
            cursor.execute(sql)
            [pid] = cursor.fetchone()
            if is_finished:
                cursor.close()
            wrapper.release()
        return pid

    try:
        pids = [serve_request(), serve_request()]
        cluster.stop()
        cluster.start()
        pids.append(serve_request())
        clock.advance(60)
        pids += [serve_request(), serve_request("SELECT pg_backend_pid(); BEGIN"), serve_request()]
        for is_finished in (True, False, True):
            pids.append(serve_request(open_cursor=PostgresWrapper.chunked_cursor, is_finished=is_finished))
    finally:
        cluster.remove()
    assert [pids.index(pid) for pid in pids] == [0, 0, 2, 3, 3, 5, 5, 5, 8]
