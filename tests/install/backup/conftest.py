"""Fixtures that provide private databases for backup tests."""

import shutil
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from typing import Any

import dj_database_url
import pytest
from django.apps import apps
from django.db import DEFAULT_DB_ALIAS, connections
from django.db.migrations.loader import MigrationLoader

from dashboard.install.backup.databases import open_temporary_connection
from dashboard.install.backup.rows import create_tables
from tests.install.backup.commands import add_user, make_key
from tests.install.backup.filling import fill
from tests.support.warren.dashboard_server import copy_migrated_database

Place = Callable[[str], AbstractContextManager[Any]]


@contextmanager
def use_database(address: str) -> Iterator[Any]:
    """Temporarily switch Warren's database to an SQLite file or a PostgreSQL URL."""
    usual = connections[DEFAULT_DB_ALIAS]
    options = connections.settings[DEFAULT_DB_ALIAS]["OPTIONS"]
    there: dict[str, Any] = (
        dict(dj_database_url.parse(address))
        if address.startswith("postgres")
        else {"ENGINE": "django.db.backends.sqlite3", "NAME": address, "OPTIONS": options}
    )
    try:
        with open_temporary_connection(DEFAULT_DB_ALIAS, there) as connection:
            yield connection
    finally:
        connections[DEFAULT_DB_ALIAS] = usual


@pytest.fixture(autouse=True)
def _databases_of_its_own(django_db_blocker: Any) -> Iterator[None]:
    with django_db_blocker.unblock():
        yield


@pytest.fixture(scope="session")
def empty_file(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """An SQLite database with Warren's tables and nothing in them."""
    path = tmp_path_factory.mktemp("backup") / "empty.sqlite3"
    copy_migrated_database(path)
    return path


@pytest.fixture(scope="session")
def filled_file(empty_file: Path, django_db_blocker: Any) -> Path:
    """An SQLite database with rows in every table."""
    path = empty_file.with_name("filled.sqlite3")
    shutil.copyfile(empty_file, path)
    with django_db_blocker.unblock(), use_database(str(path)) as connection:
        fill(connection)
    return path


@pytest.fixture
def filled(filled_file: Path, tmp_path: Path) -> str:
    """The path of a copy of the filled database."""
    return shutil.copyfile(filled_file, tmp_path / "filled.sqlite3").__str__()


@pytest.fixture
def empty(empty_file: Path, tmp_path: Path) -> str:
    """The path of a copy of the empty database."""
    return str(shutil.copyfile(empty_file, tmp_path / "empty.sqlite3"))


@pytest.fixture
def database(request: pytest.FixtureRequest, empty: str, settings: Any) -> Iterator[None]:
    """Use a private database with the administrator `root`. It is SQLite unless the test has `on_both_engines`."""
    settings.WARREN_SECRET_KEYS, address = [make_key()], empty
    if getattr(request, "param", "") == "postgresql":
        address = request.getfixturevalue("postgres").create_database()
        with use_database(address) as connection:
            create_tables(apps.get_models(), connection, MigrationLoader(None).graph.nodes)
    with use_database(address):
        add_user("root")
        yield


on_both_engines = pytest.mark.parametrize("database", ["sqlite", "postgresql"], indirect=True)
