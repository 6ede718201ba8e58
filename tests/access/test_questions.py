"""Parsing permission checks and running them with `access ask`."""

import io
import json
from pathlib import Path
from types import SimpleNamespace

import pytest
from django.core.management import call_command

from brokers.rabbitmq.permissions.question import parse_access_question

QUESTION = {"user": "büro", "vhost": "/", "operation": "queue.declare", "queue": "q"}
DEFINITIONS = {
    "users": [{"name": "büro", "tags": ""}],
    "vhosts": [{"name": "/"}],
    "permissions": [{"user": "büro", "vhost": "/", "configure": "", "write": ".*", "read": ".*"}],
    "exchanges": [{"name": "orders", "vhost": "/", "type": "topic"}],
    "topic_permissions": [{"user": "büro", "vhost": "/", "exchange": "orders", "write": r"^eu\.", "read": ""}],
}


def run_ask_command(
    lines: bytes, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> tuple[list[dict[str, object]], str, int]:
    """Return the command's results, its stderr and its exit status."""
    file = tmp_path / "definitions.json"
    file.write_text(json.dumps(DEFINITIONS))
    monkeypatch.setattr("sys.stdin", SimpleNamespace(buffer=io.BufferedReader(io.BytesIO(lines))))
    out, said, status = io.StringIO(), io.StringIO(), 0
    try:
        call_command("access", "ask", f"--definitions={file}", "--rabbitmq=4.3.6", stdout=out, stderr=said)
    except SystemExit as ended:
        status = int(str(ended.code))
    return [json.loads(line) for line in out.getvalue().splitlines()], said.getvalue(), status


def test_queue_arguments_are_accepted_as_top_level_fields() -> None:
    beside = parse_access_question({**QUESTION, "x-dead-letter-exchange": "dlx"})
    assert beside == parse_access_question({**QUESTION, "arguments": {"x-dead-letter-exchange": "dlx"}})
    both = parse_access_question({**QUESTION, "arguments": {"x-max-length": 5}, "x-dead-letter-exchange": "dlx"})
    assert both.arguments == {"x-max-length": 5, "x-dead-letter-exchange": "dlx"}


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_command_accepts_utf8_and_utf16_input(encoding: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    lines = "\r\n".join(json.dumps(QUESTION, ensure_ascii=False) for _ in range(2)).encode(encoding)
    answers, said, status = run_ask_command(lines, tmp_path, monkeypatch)
    assert ([one["allowed"] for one in answers], said, status) == ([False, False], "", 0)


def test_command_continues_after_an_invalid_line(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    lines = json.dumps(QUESTION, ensure_ascii=False).encode("latin-1") + b"\n" + json.dumps(QUESTION).encode()
    answers, said, status = run_ask_command(lines, tmp_path, monkeypatch)
    assert (len(answers), status) == (1, 3)
    assert "Invalid text at line 1" in said


def test_denial_mentions_that_other_routing_keys_may_work(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    publish = {"user": "büro", "vhost": "/", "operation": "basic.publish", "exchange": "orders"}
    lines = [json.dumps(one).encode() for one in (publish, {**publish, "routing_key": "eu.created"})]
    (without, with_key), _, _ = run_ask_command(b"\n".join(lines), tmp_path, monkeypatch)
    assert (without["allowed"], with_key["allowed"]) == (False, True)
    assert str(without["why"]).endswith("A different routing key may be allowed.")


def test_default_exchange_can_be_named_by_its_label(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    question = {"user": "büro", "vhost": "/", "operation": "basic.publish", "exchange": "(AMQP default)"}
    [result], _, _ = run_ask_command(json.dumps(question).encode(), tmp_path, monkeypatch)
    assert (result["allowed"], "'amq.default'" in str(result["why"])) == (True, True)
