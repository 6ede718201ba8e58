"""Old stored formats are converted once, also after a kill, and never with a missing key."""

import sqlite3
from contextlib import closing

import pytest

from tests.install.backup.commands import make_key
from tests.releases.catalog import BASELINE, read_data
from tests.releases.installation import FAKE_KEY, Installation

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]


def test_old_formats_are_converted(database_url, tmp_path) -> None:
    installation = Installation(tmp_path / "data", database_url)
    installation.import_database(read_data(BASELINE)[f"{'postgresql' if database_url else 'sqlite'}/database"])
    installation.call("conversion_steps:store_old_rows")
    empty = Installation(tmp_path / "empty", "")
    empty.manage("migrate")
    empty.manage("user", "add", "someone", "--role", "viewer")
    empty.manage("backup", str(backup := tmp_path / "needs-no-key"))

    def read_database() -> bytes | list[str]:
        if database_url:
            return installation.export_database()
        with closing(sqlite3.connect(tmp_path / "data/warren.sqlite3")) as database:
            return list(database.iterdump())

    before = read_database()
    (tmp_path / "data/secret-keys").write_text(make_key())
    for command in (["prepare"], ["migrate"], ["migrate", "letters"], ["restore", "--replace", str(backup)]):
        with pytest.raises(AssertionError, match="No key decrypts"):
            installation.manage(*command)
    assert read_database() == before

    (tmp_path / "data/secret-keys").write_bytes(FAKE_KEY)
    with pytest.raises(AssertionError, match="Exit status -9"):
        installation.call("conversion_steps:migrate_until_killed")
    installation.manage("migrate")
    installation.call("conversion_steps:check_converted_rows")
