"""An empty database is created directly, with the same result as applying every migration."""

import os
import re
import signal
import sqlite3
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import psycopg
import pytest
from django.db import connections

from dashboard.core.config.data_folder import DATABASE
from tests.support.servers.postgres import find_binaries

pytestmark = pytest.mark.gate

ROOT = Path(__file__).resolve().parents[2]
# By this signal, the transaction has created every table and recorded the migrations.
KILL_BEFORE_COMMIT = """
import os, signal
from django.core.management import call_command
from django.db.models.signals import post_migrate

post_migrate.connect(lambda **_: os.kill(os.getpid(), signal.SIGKILL), weak=False)
call_command("prepare")
"""


class Database:
    def __init__(self, folder, url):
        self.folder, self.url = folder, url
        folder.mkdir()

    def manage(self, *arguments, status=0):
        settings = {"WARREN_DATA_DIR": str(self.folder), "WARREN_DATABASE_URL": self.url}
        environment = os.environ | settings | {"DJANGO_SETTINGS_MODULE": "dashboard.settings"}
        command = [sys.executable, ROOT / "manage.py", *arguments]
        done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
        assert done.returncode == status, done.stdout + done.stderr
        return done.stdout

    def query(self, statement):
        with closing(psycopg.connect(self.url) if self.url else sqlite3.connect(self.folder / DATABASE)) as connection:
            cursor = connection.execute(statement)
            rows = cursor.fetchall() if cursor.description else []
            connection.commit()
            return rows

    def list_tables(self):
        postgresql = "SELECT tablename FROM pg_tables WHERE schemaname = 'public'"
        sqlite = "SELECT name FROM sqlite_master WHERE type = 'table' AND name <> 'sqlite_sequence'"
        return [name for (name,) in self.query(postgresql if self.url else sqlite)]

    def read_schema(self):
        """Return the database's own definition of every column, constraint, index, trigger, function and view."""
        if self.url:
            dump = subprocess.check_output([find_binaries() / "pg_dump", "--schema-only", self.url], text=True)
            statements = re.sub(r"(?m)^(--|\\).*", "", dump).split(";\n\n")
        else:
            statements = [sql for (sql,) in self.query("SELECT sql FROM sqlite_master WHERE sql IS NOT NULL")]
        return {part for statement in statements for part in split_columns(" ".join(statement.split()))}

    def read_rows(self):
        # Django numbers these rows in an arbitrary order.
        queries = {
            "django_migrations": "SELECT app, name FROM django_migrations",
            "django_content_type": "SELECT app_label, model FROM django_content_type",
            "auth_permission": "SELECT app_label, model, codename, name FROM auth_permission "
            "JOIN django_content_type ON content_type_id = django_content_type.id",
        }
        return {name: sorted(self.query(queries.get(name, f"SELECT * FROM {name}"))) for name in self.list_tables()}


def split_columns(statement):
    """Yield each column and constraint of a table separately, because migrations append columns in their own order."""
    if not statement.startswith("CREATE TABLE"):
        yield statement
        return
    table, _, body = statement.removesuffix(")").partition("(")
    part = ""
    for piece in body.split(","):
        part += piece
        if part.count("(") == part.count(")"):
            yield f"{table}{part.strip()}"
            part = ""
    assert not part, statement


@pytest.fixture
def database(database_url, tmp_path):
    return Database(tmp_path / "created", database_url)


def test_created_database_equals_a_migrated_one(database, tmp_path, request):
    migrated = Database(tmp_path / "migrated", database.url and request.getfixturevalue("postgres").create_database())
    # Any table prevents direct creation.
    migrated.query("CREATE TABLE notes (text TEXT)")
    assert "Applying jobs.0001_initial" in migrated.manage("migrate")
    migrated.query("DROP TABLE notes")
    assert database.manage("migrate") == "The database was created.\n"

    assert database.read_schema() == migrated.read_schema()
    assert database.read_rows() == migrated.read_rows()


def test_kill_during_creation_leaves_a_database_that_starts(database):
    database.manage("shell", "--command", KILL_BEFORE_COMMIT, status=-signal.SIGKILL)
    assert database.list_tables() == []

    output = database.manage("prepare")
    assert "Sign in as admin" in output
    assert "a few minutes" not in output


def test_only_one_of_two_processes_creates_the_database(database):
    # Unlike `prepare`, `migrate` doesn't take the installation lock.
    with ThreadPoolExecutor() as pool:
        outputs = "".join(pool.map(database.manage, ["migrate", "migrate"]))
    assert outputs.count("The database was created.") == 1
    assert outputs.count("No migrations to apply.") == 1


def test_connecting_waits_for_another_process_that_initializes_the_file(tmp_path, monkeypatch):
    wrapper, file = connections.create_connection("default"), tmp_path / DATABASE
    wrapper.settings_dict = wrapper.settings_dict | {"NAME": str(file)}
    with closing(sqlite3.connect(file)) as other:
        other.execute("BEGIN IMMEDIATE")
        monkeypatch.setattr("brokers.core.clock.sleep", lambda _: other.rollback())
        with closing(wrapper.get_new_connection(wrapper.get_connection_params())) as opened:
            assert opened.execute("PRAGMA journal_mode").fetchone() == ("wal",)


def test_plan_creates_nothing(tmp_path):
    database = Database(tmp_path / "data", "")
    assert "jobs.0001_initial" in database.manage("migrate", "--plan")
    assert database.list_tables() == []
