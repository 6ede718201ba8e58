"""The file-based Celery transport: atomic writes, FIFO order, and tolerance of corrupt messages."""

import secrets
import shutil
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest
from kombu import Connection
from kombu.exceptions import ChannelError
from kombu.simple import SimpleQueue

from dashboard.core.config import file_transport
from dashboard.core.config.file_transport import Transport
from tests.support.waiting import scale_timeout


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    """The folder that holds queued messages."""
    made = tmp_path / "queue"
    made.mkdir()
    return made


@pytest.fixture
def connection(folder: Path) -> Iterator[Connection]:
    """A connection that uses the test's folder."""
    options = {
        "data_folder_in": str(folder),
        "data_folder_out": str(folder),
        "control_folder": str(folder.with_name("control")),
    }
    with Connection("filesystem://", transport=Transport, transport_options=options) as opened:
        yield opened


@pytest.fixture
def queue(connection: Connection) -> Iterator[SimpleQueue]:
    """A queue on the connection."""
    # A new name: kombu remembers for the whole process which queues were bound.
    opened = connection.SimpleQueue(f"q{secrets.token_hex(4)}", no_ack=True)
    yield opened
    opened.close()


def test_messages_are_delivered_in_order(queue: SimpleQueue, folder: Path) -> None:
    for number in range(20):
        queue.put({"number": number})
    assert [queue.get(timeout=scale_timeout(5)).payload["number"] for _ in range(20)] == list(range(20))
    assert list(folder.iterdir()) == []
    with pytest.raises(queue.Empty):
        queue.get(block=False)


def test_two_queues_do_not_share_messages(queue: SimpleQueue, connection: Connection) -> None:
    other = connection.SimpleQueue(f"q{secrets.token_hex(4)}", no_ack=True)
    queue.put({"to": "the first"})
    other.put({"to": "the second"})
    assert [one.get(timeout=scale_timeout(5)).payload["to"] for one in (other, queue)] == ["the second", "the first"]
    for one in (queue, other):
        with pytest.raises(one.Empty):
            one.get(block=False)
    other.close()


@pytest.mark.parametrize("content", ["", "{", '"half'])
def test_corrupt_message_is_skipped(content: str, queue: SimpleQueue, folder: Path) -> None:
    (folder / f"000_broken.{queue.queue.name}.msg").write_text(content)
    queue.put({"number": 1})
    assert queue.get(timeout=scale_timeout(5)).payload == {"number": 1}


def test_partially_written_message_is_not_delivered(queue: SimpleQueue, folder: Path) -> None:
    half = folder / f".000_half.{queue.queue.name}.msg.new"
    half.write_text("{")
    with pytest.raises(queue.Empty):
        queue.get(block=False)
    assert half.exists()


def test_write_failure_reports_its_cause(queue: SimpleQueue, folder: Path) -> None:
    shutil.rmtree(folder)
    with pytest.raises(ChannelError, match=r"No message can be left in .*: No such file or directory"):
        queue.put({"number": 1})


def test_idle_worker_stops_waiting_at_shutdown(connection: Connection, queue: SimpleQueue, monkeypatch) -> None:
    """The test's own timeout ends it if the transport keeps waiting."""
    monkeypatch.setattr(file_transport, "_stopping", threading.Event())
    file_transport._stop_waiting()
    queue.consumer.consume()
    with pytest.raises(TimeoutError):
        connection.drain_events(timeout=10**6)
