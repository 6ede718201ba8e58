"""Runs a command through its real entry point, on this machine and against a server."""

import io
import sys

import pytest

from dashboard import command_line
from dashboard.accounts.models import Role
from dashboard.integrations.cli import client
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_user


class Terminal:
    """Each method returns the exit status, standard output and standard error."""

    def __init__(self, url, monkeypatch, capsys):
        self.url = url
        self.token = make_api_client(make_user("root", Role.ADMINISTRATOR)).token
        self._monkeypatch = monkeypatch
        self._capsys = capsys

    def run_locally(self, *arguments, stdin=b""):
        self._monkeypatch.setattr(sys, "argv", ["warren", *map(str, arguments)])
        self._monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BufferedReader(io.BytesIO(stdin))))
        with pytest.raises(SystemExit) as ended:
            command_line.main()
        return ended.value.code, *self._capsys.readouterr()

    def run_remotely(self, *arguments, stdin=b""):
        return self.run_locally("--url", self.url, "--token", self.token, *arguments, stdin=stdin)

    def run_both(self, *arguments, stdin=b""):
        local = self.run_locally(*arguments, stdin=stdin)
        assert self.run_remotely(*arguments, stdin=stdin) == local
        return local


@pytest.fixture
def terminal(transactional_db, live_server, monkeypatch, capsys):
    monkeypatch.delenv("WARREN_URL", raising=False)
    monkeypatch.setattr(client, "_POLL_S", 0.05)
    # The test database is not in a data folder, and this process's garbage must stay collectable.
    monkeypatch.setattr(command_line, "describe_missing_database", lambda _: "")
    monkeypatch.setattr("gc.freeze", lambda: None)
    # Django is already set up, and doing so again would replace the log handlers.
    monkeypatch.setattr("django.setup", lambda: None)
    return Terminal(live_server.url, monkeypatch, capsys)
