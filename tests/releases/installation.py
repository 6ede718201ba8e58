"""A data folder and a database on which Warren's commands run in their own processes."""

import base64
import json
import os
import re
import sqlite3
import subprocess
from contextlib import closing
from pathlib import Path
from typing import Any

import psycopg

from tests.releases.catalog import ROOT, read_data
from tests.support.installs.checkouts import get_python
from tests.support.servers.postgres import find_binaries

FAKE_KEY = base64.urlsafe_b64encode(b"fake-key-for-release-fixtures-00")
# Lines of a dump that only psql or a recent server accepts.
_UNPORTABLE = re.compile(rb"^(\\(un)?restrict |SET transaction_timeout ).*\n", re.MULTILINE)


class Installation:
    """Uses SQLite if `database_url` is empty. `root` is the source that runs the commands."""

    def __init__(self, data_dir: Path, database_url: str, root: Path = ROOT) -> None:
        data_dir.mkdir(mode=0o700)
        (data_dir / "secret-keys").write_bytes(FAKE_KEY)
        self.database_url = database_url
        self._root = root
        self._sqlite_file = data_dir / "warren.sqlite3"
        self._environment = {
            **{name: value for name, value in os.environ.items() if not name.startswith(("WARREN_", "DJANGO_"))},
            "DJANGO_SETTINGS_MODULE": "dashboard.settings",
            "WARREN_DATA_DIR": str(data_dir),
            "WARREN_DATABASE_URL": database_url,
            "LOGNAME": "operator",  # for the audit log
        }

    def manage(self, *arguments: str) -> str:
        """Run a `warren` command and return its output."""
        return self._run_python("manage.py", *arguments)

    def call(self, function: str, *arguments: Any) -> Any:
        """Call a function of this package, given as `module:name`. The arguments and the result are JSON values."""
        return json.loads(self._run_python("-m", "tests.releases.call", function, json.dumps(arguments)))

    def export_database(self) -> bytes:
        """Return the SQLite file, or the output of pg_dump."""
        if self.database_url:
            command = [find_binaries() / "pg_dump", "--no-owner", "--no-acl", "--inserts", self.database_url]
            return _UNPORTABLE.sub(b"", subprocess.check_output(command))
        with closing(sqlite3.connect(self._sqlite_file)) as database:
            database.execute("VACUUM")
        return self._sqlite_file.read_bytes()

    def import_database(self, exported: bytes) -> None:
        if self.database_url:
            with psycopg.connect(self.database_url) as database:
                database.execute(exported)
        else:
            self._sqlite_file.write_bytes(exported)

    def _run_python(self, *arguments: str) -> str:
        done = subprocess.run(
            [get_python(self._root), *arguments],
            cwd=self._root,
            env=self._environment,
            capture_output=True,
            text=True,
            check=False,
        )
        assert done.returncode == 0, f"Exit status {done.returncode}: {done.stderr[-3000:]}"
        return done.stdout


def create_empty_installation(release: str, source: Path, data_dir: Path, database_url: str) -> None:
    """Empty the database that a release recorded, which is much faster than applying the release's migrations."""
    installation = Installation(data_dir, database_url, source)
    engine = "postgresql" if database_url else "sqlite"
    installation.import_database(read_data(release)[f"{engine}/database"])
    installation.manage("flush", "--no-input")
    (data_dir / "secret-keys").unlink()
