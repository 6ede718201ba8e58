"""The key check with Warren's real processes."""

import sqlite3
from contextlib import closing
from dataclasses import replace

import pytest

from tests.install.backup.commands import make_key


@pytest.mark.slow
def test_keys_cannot_change_under_running_processes(make_dashboard) -> None:
    old, new = make_key(), make_key()
    server = make_dashboard(environment={"WARREN_SECRET_KEYS": old})

    def manage(keys: str, *arguments: str) -> str:
        shell = replace(server, environment=server.environment | {"WARREN_SECRET_KEYS": keys})
        return shell.manage(*arguments, seconds=120)

    def count_processes() -> int:
        with closing(sqlite3.connect(server.data_dir / "warren.sqlite3")) as file:
            return file.execute("SELECT count(*) FROM keys_processkeys").fetchone()[0]

    with pytest.raises(AssertionError, match="not in the key list"):
        manage("", "run", "worker")
    with pytest.raises(AssertionError, match=r"which Warren's process \d+ on .* doesn't have"):
        manage(f"{new} {old}", "run", "worker")
    with pytest.raises(AssertionError, match="still encrypts with"):
        manage(f"{new} {old}", "rotate_keys")
    assert count_processes() >= 2, "the web process and the workers report their keys"
    assert server.stop() == 0
    assert "now encrypted with the first key" in manage(f"{new} {old}", "rotate_keys")
    manage(new, "prepare")
