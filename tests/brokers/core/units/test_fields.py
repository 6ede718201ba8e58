"""Units in other forms, API fields, command options and settings."""

import datetime as dt
from argparse import ArgumentParser

import pytest
from django.core.exceptions import ImproperlyConfigured

from brokers.core import clock
from brokers.messages.reading.peek.streams import parse_stream_offset
from brokers.rabbitmq.amqp.properties import decode_properties
from dashboard.accounts.models import Role
from dashboard.core.api.schemas import format_timestamp
from dashboard.core.config import environment
from dashboard.core.time_range.window import parse_window
from dashboard.integrations.cli.arguments import PARSERS
from dashboard.messages.forms.publish import PublishForm
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_broker, make_user
from tests.support.warren.pages import read_html


@pytest.mark.slow
@pytest.mark.django_db
def test_api_accepts_unix_seconds_as_numbers_and_quantities_as_text() -> None:
    api, broker = make_api_client(make_user("root", Role.ADMINISTRATOR)), make_broker()
    now = clock.now_ms() // 1000
    silence = api.call("POST", "/alerts/silences", {"ends": now + 3600, "object": "a", "reason": "Deploy"}).json()
    assert format_timestamp((now + 3600) * 1000) in silence.values(), silence
    note = api.call("POST", "/annotations", {"at": now - 0.5, "text": "Deploy"}).json()
    assert format_timestamp(now * 1000 - 500) in note.values(), note
    assert api.call("PUT", f"/brokers/{broker.pk}/retention", {"raw_h": "3d"}).json()["raw_h"] == 72
    assert "ambiguous" in read_html(api.call("PUT", f"/brokers/{broker.pk}/retention", {"raw_h": "1,5"}))


def test_command_options(capsys: pytest.CaptureFixture[str]) -> None:
    PARSERS["replay"](parser := ArgumentParser())
    options = parser.parse_args(["b", "/", "q", "--first=10k", "--rate=300/min", "--wait=5m"])
    assert (options.first, options.rate, options.wait) == (10_000, 5, 300)
    with pytest.raises(SystemExit):
        parser.parse_args(["b", "/", "q", "--first=5m"])
    assert "write 5M" in capsys.readouterr().err


def test_environment_variables(monkeypatch: pytest.MonkeyPatch) -> None:
    for name, text, number in (
        ("HISTORY_HOURS", "2d", 48),
        ("LEAST_ROOM_MB", "1Gi", 1024),
        ("LEAST_ROOM_MB", "10MB", 10),
    ):
        monkeypatch.setenv(f"WARREN_{name}", text)
        assert environment.get_int(f"WARREN_{name}", 0) == number
    monkeypatch.setenv("WARREN_HISTORY_HOURS", "90m")
    with pytest.raises(ImproperlyConfigured, match=r"WARREN_HISTORY_HOURS.*1\.5 hours"):
        environment.get_int("WARREN_HISTORY_HOURS", 0)


def test_message_properties() -> None:
    form = PublishForm({"queue": "q", "expiration": "5 min", "timestamp": "2026-11-24 18:00 UTC"})
    assert form.is_valid()
    properties = decode_properties(form.message.properties)
    assert (properties.expiration, properties.timestamp) == (b"300000", 1_795_543_200)


def test_chart_ranges_and_stream_offsets() -> None:
    now = 1_795_543_200_000
    windows = [parse_window({"range": text}, now, None) for text in ("1 day", "2 h")]
    assert [(window.range, window.span_ms) for window in windows] == [("24h", 86_400_000), ("2h", 7_200_000)]
    assert parse_window({"from": str(now // 1000 - 60), "to": str(now)}, now, None).start_ms == now - 60_000
    assert parse_stream_offset("1,200") == 1200
    assert parse_stream_offset("24 Nov 2026 18:00") == dt.datetime.fromtimestamp(now / 1000, dt.UTC)
