"""Tests for `manage.py messages` on real brokers."""

import io
import json
from collections.abc import Callable, Iterator
from types import SimpleNamespace
from typing import Any

import pytest
from django.core.management import CommandError, call_command

from brokers.messages.files import export
from brokers.messages.models import ArchivedMessage
from brokers.messages.reading.consuming.memory_budget import REORDERED
from brokers.messages.reading.peek.peeking import peek_queue
from brokers.messages.reading.peek.report import PeekReport
from dashboard.accounts.models import AuditEntry
from tests.brokers.messages.test_peek_planning_real import dead_letter_by_delivery_limit
from tests.support.messages.dead_letters import Shop, register_test_broker
from tests.support.messages.peeks import build_amqp_address
from tests.support.rabbitmq.brokers import TestBroker

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]
Run = Callable[..., tuple[int, str, str]]
NONE = {"routed": 0, "unroutable": 0, "refused": 0, "unconfirmed": 0}


@pytest.fixture
def run(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> Run:
    """A function that runs the command with the given stdin and returns its exit status, stdout and stderr."""

    def run(*arguments: object, stdin: bytes = b"") -> tuple[int, str, str]:
        buffer = io.BufferedReader(io.BytesIO(stdin))
        monkeypatch.setattr("sys.stdin", SimpleNamespace(buffer=buffer, isatty=lambda: False))
        status: Any = 0
        try:
            call_command("messages", *map(str, arguments))
        except SystemExit as end:
            status = end.code
        output = capsys.readouterr()
        return status, output.out, output.err

    return run


@pytest.fixture
def shop(broker: TestBroker, vhost: str) -> Iterator[Shop]:
    register_test_broker(broker, "shop")
    made = Shop(broker, vhost)
    yield made
    made.close()


def test_exported_messages_can_be_published(vhost: str, shop: Shop, run: Run) -> None:
    bodies = ["größe".encode(), b"\xff\x00", b""]
    shop.dead_letter(bodies)
    status, lines, said = run("export", "shop", vhost, "dead")
    assert (status, said) == (0, "")
    assert {json.loads(line)["headers"]["x-death"]["type"] for line in lines.splitlines()} == {"array"}
    status, counts, said = run("publish", "shop", vhost, "orders", "--key", "order.again", stdin=lines.encode())
    assert (status, json.loads(counts), said) == (0, NONE | {"routed": 3}, "")
    assert shop.bodies("work") == shop.bodies("dead") == bodies
    actions = AuditEntry.objects.order_by("id").values_list("action", "outcome", "detail")
    assert list(actions) == [("letters.export", "done", "Read 3 messages."), ("letters.publish", "done", "3 routed.")]


def test_peek_prints_first_messages_with_positions(vhost: str, shop: Shop, run: Run) -> None:
    shop.dead_letter([b"%d" % number for number in range(12)])
    status, lines, _ = run("peek", "shop", vhost, "dead")
    found = [json.loads(line) for line in lines.splitlines()]
    assert (status, [one["position"] for one in found]) == (0, list(range(1, 11)))
    assert json.loads(run("peek", "shop", vhost, "dead", "--count", 1)[1])["redelivered"] is True
    # Extra fields in the peek output don't prevent publishing.
    assert run("publish", "shop", vhost, "", "--key", "work", stdin=lines.encode())[0] == 0
    assert shop.count("work") == 10


def test_publish_reports_undelivered_messages(vhost: str, shop: Shop, run: Run) -> None:
    lines = b'\n{"routing_key": "work"}\n\n{"routing_key": "nobody"}'
    status, counts, said = run("publish", "shop", vhost, "", stdin=lines)
    assert (status, json.loads(counts)) == (1, NONE | {"routed": 1, "unroutable": 1})
    assert "Line 4: The message was not routed to any queue." in said


def test_invalid_line_prevents_all_publishing(vhost: str, shop: Shop, run: Run) -> None:
    for invalid, cause in (
        ({"routing-key": "work"}, "routing-key"),
        ({"properties": {"expiration": "x"}}, "The expiration must be a number"),
        ({"headers": {"CC": "work"}}, "must be an array"),
        ({"headers": {"a": "x" * 140_000}}, "limit of 128 KiB"),
    ):
        with pytest.raises(CommandError, match=rf"^Line 2: .*{cause}.* Nothing was published\.$"):
            run("publish", "shop", vhost, "", stdin=b'{"routing_key": "work"}\n' + json.dumps(invalid).encode())
    with pytest.raises(CommandError, match=r"no exchange.* Nothing was published\.$"):
        run("publish", "shop", vhost, "missing", stdin=b"{}")
    assert list(AuditEntry.objects.order_by("id").values_list("outcome", flat=True)) == ["failed"] * 4 + ["refused"]
    assert shop.count("work") == 0


def test_archiving_requires_an_explicit_option(broker: TestBroker, vhost: str, run: Run) -> None:
    if broker.release < (4, 3):
        pytest.skip("Messages can arrive over the delivery limit only on 4.3 and later.")
    register_test_broker(broker, "shop")
    dead_letter_by_delivery_limit(build_amqp_address(broker, vhost), "quorum")
    for verb in ("peek", "export"):
        with pytest.raises(CommandError, match="use --allow-policy"):
            run(verb, "shop", vhost, "dlq", "--no-allow-policy")
    status, lines, said = run("export", "shop", vhost, "dlq", "--take", "--no-allow-policy")
    assert (status, [json.loads(line)["body"] for line in lines.splitlines()]) == (0, ["0", "1", "2"])
    assert said == "Archived 3 of 3 messages in Warren.\n"
    assert ArchivedMessage.objects.count() == 3


def test_a_stream_is_read_from_an_offset(broker: TestBroker, vhost: str, shop: Shop, run: Run) -> None:
    shop.channel.queue_declare("log", durable=True, arguments={"x-queue-type": "stream"})
    for number in range(30):
        shop.channel.basic_publish("", "log", b"%d" % number)
    for _ in range(2):
        status, lines, _ = run("peek", "shop", vhost, "log", "--count", 5, "--offset", 12)
        found = [json.loads(line) for line in lines.splitlines()]
        assert (status, [one["body"] for one in found]) == (0, ["12", "13", "14", "15", "16"])
        assert [one["offset"] for one in found] == [12, 13, 14, 15, 16]
    assert len(run("export", "shop", vhost, "log")[1].splitlines()) == 30


def test_partly_archived_export_warns_about_reordering(
    vhost: str, shop: Shop, run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    def peek_out_of_order(*arguments: Any, **options: Any) -> PeekReport:
        report = peek_queue(*arguments[:3], 1, **options)
        report.must_archive = True
        report.order_kept = False
        return report

    shop.dead_letter([b"1", b"2"])
    monkeypatch.setattr(export, "peek_queue", peek_out_of_order)
    assert REORDERED in run("export", "shop", vhost, "dead", "--take")[2]
