"""Fixtures for every test: real brokers, the dashboard as people run it, and a browser that accepts no error."""

from __future__ import annotations

import gc
import os
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import hypothesis
import pika
import pytest
from django.contrib.contenttypes.management import create_contenttypes
from django.db.models.signals import post_migrate
from xdist.scheduler import LoadFileScheduling

from brokers import by_broker
from brokers.series import snapshots
from dashboard.queries.charts import series as chart_series
from tests.support import brokers, only_here
from tests.support.brokers import TestBroker

# A busy machine draws examples slowly: that is no fault of what is tested. Each run draws the same ones.
hypothesis.settings.register_profile(
    "patient", deadline=None, derandomize=True, suppress_health_check=[hypothesis.HealthCheck.too_slow]
)
hypothesis.settings.load_profile("patient")

pytest_plugins = [
    "tests.support.dashboard_server",
    "tests.support.browser",
    "tests.support.local_cluster",
    "tests.support.own_broker",
    "tests.support.postgres",
    "tests.support.template_attributes",
]

# Fixtures that start or need whole programs.
_SLOW = {"own_broker", "local_cluster", "make_dashboard", "shop_dashboard"}


def pytest_configure(config: pytest.Config) -> None:
    """In the session's own process, not in its workers: decide where brokers come from, and where they are kept."""
    only_here.keep()
    if hasattr(config, "workerinput"):
        return
    folder = Path(tempfile.mkdtemp(prefix="warren-run-"))
    (folder / "pid").write_text(str(os.getpid()))
    os.environ[brokers.RUN_DIR] = str(folder)
    brokers.choose_source()


def pytest_unconfigure(config: pytest.Config) -> None:
    """End what the session started."""
    if not hasattr(config, "workerinput") and brokers.RUN_DIR in os.environ:
        brokers.end_all(Path(os.environ.pop(brokers.RUN_DIR)))


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Run a test that asks for `broker` once on each version there is."""
    if "broker" in metafunc.fixturenames:
        found = [pytest.param(one, marks=pytest.mark.version(number=one)) for one in brokers.versions() or ["none"]]
        metafunc.parametrize("broker", found, indirect=True, scope="session")


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Mark tests with the version of the broker that they run on, and those that are slow.

    Slow is what kills processes, needs a running Warren, or starts a RabbitMQ of its own; promises are not.
    """
    newest = max(brokers.versions(), key=_order, default="none")
    for item in items:
        names = set(getattr(item, "fixturenames", ()))
        if "any_broker" in names:
            item.add_marker(pytest.mark.version(number=newest))
        needs = _SLOW & names or item.get_closest_marker("faults")
        if needs and not item.get_closest_marker("promise"):
            item.add_marker(pytest.mark.slow)


def pytest_collection_finish() -> None:
    """Spare the garbage collector all modules and tests: they stay to the end."""
    gc.collect()
    gc.freeze()


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_make_scheduler(config: pytest.Config, log: Any) -> LoadFileScheduling:
    """Give all files with a browser to one worker, which starts the shared Warren once."""
    return _Scheduling(config, log)


class _Scheduling(LoadFileScheduling):
    def _split_scope(self, nodeid: str) -> str:
        file = str(super()._split_scope(nodeid))
        return "browser" if file.endswith("_browser.py") else file


@pytest.fixture(scope="session")
def broker(request: pytest.FixtureRequest) -> TestBroker:
    """A real broker; the test runs once for each version."""
    return _running(str(request.param))


@pytest.fixture(scope="session")
def any_broker() -> TestBroker:
    """One real broker, the newest there is, for what does not depend on the version."""
    found = brokers.versions()
    return _running(max(found, key=_order) if found else "none")


@pytest.fixture(scope="session")
def brokers_by_version() -> Callable[[str], TestBroker | None]:
    """Return the broker of a version, None where this session has none of it."""
    return lambda version: _running(version) if version in brokers.versions() else None


@pytest.fixture
def vhost(request: pytest.FixtureRequest) -> Iterator[str]:
    """A fresh vhost on the test's `broker` (else on `any_broker`), deleted afterwards."""
    here = _broker_of_test(request)
    name = here.make_vhost()
    yield name
    here.delete_vhost(name)


@pytest.fixture
def amqp(request: pytest.FixtureRequest, vhost: str) -> Iterator[pika.BlockingConnection]:
    """An AMQP connection to the test's vhost."""
    connection = _broker_of_test(request).connect(vhost)
    yield connection
    if connection.is_open:
        connection.close()


@pytest.fixture
def watcher(request: pytest.FixtureRequest, vhost: str) -> Iterator[tuple[str, str]]:
    """Name and password of a watching user (tag monitoring, an empty permission row in `/` and the test's vhost)."""
    here = _broker_of_test(request)
    name, password = here.make_watcher("/", vhost)
    yield name, password
    here.delete_user(name)


@pytest.fixture(scope="session")
def django_db_modify_db_settings() -> None:
    """The database's file is already this worker's own: tests/settings.py makes a folder a process."""


@pytest.fixture(scope="session")
def django_db_setup(django_db_setup: None) -> None:
    """Make no rows for Django's own permissions each time that a test empties the tables: Warren uses none."""
    post_migrate.disconnect(dispatch_uid="django.contrib.auth.management.create_permissions")
    post_migrate.disconnect(create_contenttypes)


@pytest.fixture(autouse=True)
def _fresh_memory() -> Iterator[None]:
    """Forget what the process remembers of brokers: ids come again in the next test's database."""
    yield
    by_broker.forget()
    chart_series.forget()
    snapshots.forget()


@pytest.fixture
def without_problem_badge(monkeypatch):
    """For tests that count queries: the badge is cached for a few seconds, so its queries depend on timing."""
    monkeypatch.setattr("dashboard.shell.navigation.problem_count", lambda *_: (0, ""))


def _broker_of_test(request: pytest.FixtureRequest) -> TestBroker:
    name = "broker" if "broker" in request.fixturenames else "any_broker"
    found: TestBroker = request.getfixturevalue(name)
    return found


def _running(version: str) -> TestBroker:
    if version == "none":
        pytest.fail(
            "No broker to test against: set WARREN_TEST_BROKERS, start a Docker engine, or install rabbitmq-server "
            "(`make test` does where it may).",
            pytrace=False,
        )
    return brokers.broker_of(version)


def _order(version: str) -> tuple[int, ...]:
    return tuple(int(part) for part in version.split(".") if part.isdigit())
