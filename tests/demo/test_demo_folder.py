"""The demo uses the same data folder on every start."""

import os
from pathlib import Path

import pytest

from dashboard.core.config.data_folder import DATABASE
from dashboard.management.commands import demo


class _ReexecError(Exception):
    pass


def _resolve_demo_folder(monkeypatch: pytest.MonkeyPatch) -> str:
    """Return the folder that the demo runs in after all its re-execs."""

    def again(*_: object) -> None:
        raise _ReexecError

    monkeypatch.setattr(os, "execv", again)
    monkeypatch.setattr(demo.Up, "handle", lambda *_, **__: None)
    for _ in range(5):
        try:
            demo.Command().handle()
        except _ReexecError:
            continue
        return os.environ["WARREN_DATA_DIR"]
    raise AssertionError("It goes on and on.")


def test_custom_password_does_not_change_the_demo_folder(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    own, folder = tmp_path / "own", tmp_path / "own" / "demo"
    own.mkdir()
    (own / DATABASE).touch()
    for _ in range(3):
        monkeypatch.setenv("WARREN_DATA_DIR", str(own))
        assert _resolve_demo_folder(monkeypatch) == str(folder)
        # A start leaves these files. The password file exists only if the demo generated the password.
        (folder / "rabbitmq").mkdir(parents=True, exist_ok=True)
        (folder / DATABASE).touch()
    monkeypatch.setenv("WARREN_DATA_DIR", str(folder))
    assert _resolve_demo_folder(monkeypatch) == str(folder)
