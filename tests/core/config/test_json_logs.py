"""JSON logs from a process and from the supervisor."""

import json
import logging
import os
import subprocess
import sys
from pathlib import Path

import pytest

from dashboard.install.supervisor.output import Log

SCRIPT = """
import logging, threading, warnings
from uvicorn import Config
Config("app", log_level="warning", access_log=False)
import django
django.setup()
logging.getLogger("uvicorn.access").info("GET /")
logging.getLogger("uvicorn.error").warning("two\\nlines", extra={"data": "task arguments"})
logging.getLogger("django.request").error("Failed: %s", "/warren/account/invitation/secret")
warnings.warn("careful")
thread = threading.Thread(target=lambda: 1 / 0)
thread.start()
thread.join()
raise KeyError("uncaught")
"""


@pytest.mark.slow
def test_warnings_and_uncaught_exceptions_are_logged_as_json(tmp_path: Path) -> None:
    settings = {"DJANGO_SETTINGS_MODULE": "dashboard.settings", "WARREN_DATA_DIR": str(tmp_path)}
    environment = {**os.environ, **settings, "WARREN_LOG_FORMAT": "json"}
    done = subprocess.run([sys.executable, "-c", SCRIPT], env=environment, capture_output=True, text=True, check=False)
    server, request, warning, thread, uncaught = map(json.loads, done.stderr.splitlines())
    assert server.pop("time").endswith("Z")
    assert server == {"level": "WARNING", "process": "warren", "logger": "uvicorn.error", "message": "two\nlines"}
    assert request["message"].endswith("/invitation/hidden")
    assert "careful" in warning["message"]
    assert "ZeroDivisionError" in thread["exception"]
    assert uncaught["exception"].endswith("KeyError: 'uncaught'")


def test_supervisor_converts_plain_output_to_json(capsys: pytest.CaptureFixture[str]) -> None:
    log = Log(["web"], as_json=True)
    log.write_child_output("web", b'{"message": "kept"}\n\nFatal Python error: 100% \xff\n')
    log.write_line("")
    log.write_line("web exited", logging.ERROR)
    kept, wrapped, own = map(json.loads, capsys.readouterr().out.splitlines())
    assert kept == {"message": "kept"}
    assert (wrapped["process"], wrapped["message"]) == ("web", "Fatal Python error: 100% \ufffd")
    assert (own["process"], own["level"], own["message"]) == ("warren", "ERROR", "web exited")
