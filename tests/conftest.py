"""Shared fixtures: real brokers, a running Warren server, and a browser that fails on any page error."""

import gc
import os
import re
import tempfile
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from importlib import import_module
from pathlib import Path

import hypothesis
import pika
import pytest
import pytest_timeout
from django.apps import apps
from django.contrib.contenttypes.management import create_contenttypes
from django.db import connection, connections
from django.db.models.signals import post_migrate
from hypothesis.internal.conjecture import providers

from brokers.core import by_broker
from brokers.metrics.series import snapshots
from dashboard.accounts.api import streaming
from dashboard.charts.queries import series as chart_series
from tests.support.examples import USES_ALL_EXAMPLES, scale_examples
from tests.support.guards import loopback_only
from tests.support.installs.downloads import skip_unavailable
from tests.support.rabbitmq import brokers
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.rabbitmq.versions import parse_version
from tests.support.waiting import scale_timeout

# Hypothesis is slow on a busy machine, which says nothing about the code. Every run uses the same examples.
hypothesis.settings.register_profile(
    "patient",
    max_examples=scale_examples(100),
    deadline=None,
    derandomize=True,
    suppress_health_check=[hypothesis.HealthCheck.too_slow],
)
hypothesis.settings.load_profile("patient")
if not USES_ALL_EXAMPLES:
    # Hypothesis would first parse each of Warren's modules for constants, which takes longer than the property tests.
    providers.is_local_module_file = lambda _path: False

pytest_plugins = [
    "tests.support.warren.dashboard_server",
    "tests.support.guards.audit_targets",
    "tests.support.warren.browser",
    "tests.support.clock",
    "tests.support.guards.periodic",
    "tests.support.rabbitmq.local_cluster",
    "tests.support.rabbitmq.own_broker",
    "tests.support.servers.postgres",
    "tests.support.guards.template_attributes",
    "tests.support.installs.unavailable",
]

# Fixtures that start or need whole programs.
_SLOW = {"own_broker", "production_broker", "local_cluster", "make_dashboard", "shop_dashboard"}
_QUICK_MARKERS = "not slow and not gate"
_QUICK_STATISTICS_MS = 500
_BROKER_STARTER = ThreadPoolExecutor(1)
_NOT_QUICK_FILE = re.compile(rb"^pytestmark = .*(mark\.(slow|gate|faults)|SOAK_MARKS)\b", re.MULTILINE)


def pytest_configure(config: pytest.Config) -> None:
    """Choose the source of test brokers and create their run directory. Workers skip this step."""
    loopback_only.block_remote_connections()
    if hasattr(config, "workerinput"):
        return
    folder = Path(tempfile.mkdtemp(prefix="warren-run-"))
    (folder / "pid").write_text(str(os.getpid()))
    os.environ[brokers.RUN_DIR] = str(folder)
    brokers.choose_source()
    if config.option.markexpr == _QUICK_MARKERS and config.args_source is config.ArgsSource.TESTPATHS:
        # Start the brokers while the workers collect. After a failure, the first test tries again and reports it.
        for version in brokers.list_broker_versions():
            _BROKER_STARTER.submit(brokers.get_test_broker, version, _QUICK_STATISTICS_MS)


def pytest_unconfigure(config: pytest.Config) -> None:
    """Stop the brokers that the session started."""
    if not hasattr(config, "workerinput") and brokers.RUN_DIR in os.environ:
        _BROKER_STARTER.shutdown(cancel_futures=True)
        brokers.stop_session_brokers(Path(os.environ.pop(brokers.RUN_DIR)))


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Keep `make test` from importing the files whose tests it would all deselect."""
    if config.option.markexpr == _QUICK_MARKERS and collection_path.match("test_*.py"):
        return bool(_NOT_QUICK_FILE.search(collection_path.read_bytes())) or None
    return None


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Run each test that uses `broker` once per available RabbitMQ version."""
    has_amqp10 = metafunc.definition.get_closest_marker("amqp10") is not None
    if "broker" in metafunc.fixturenames:
        found = [
            pytest.param((one, has_amqp10), id=one, marks=pytest.mark.version(number=one))
            for one in brokers.list_broker_versions() or ["none"]
        ]
        metafunc.parametrize("broker", found, indirect=True, scope="session")
    if "any_broker" in metafunc.fixturenames and has_amqp10:
        metafunc.parametrize("any_broker", ["amqp10"], indirect=True, scope="session")


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Add the markers that select tests for a stage in tests/checks.

    A test is slow if it kills processes, needs a running Warren or starts its own RabbitMQ.
    """
    for item in items:
        names = set(getattr(item, "fixturenames", ()))
        if "any_broker" in names:
            item.add_marker(pytest.mark.any_broker)
        if _SLOW & names or item.get_closest_marker("faults"):
            item.add_marker(pytest.mark.slow)


@pytest.hookimpl(tryfirst=True)
def pytest_timeout_set_timer(item: pytest.Item, settings: pytest_timeout.Settings) -> bool:
    return pytest_timeout.pytest_timeout_set_timer(item, settings._replace(timeout=scale_timeout(settings.timeout)))


def pytest_collection_finish() -> None:
    """Exclude the collected modules and tests from garbage collection, since they live until the end."""
    gc.freeze()


@pytest.fixture(scope="session")
def broker(request: pytest.FixtureRequest) -> TestBroker:
    """A real broker; the test runs once for each version."""
    version, has_amqp10 = request.param
    shared = _get_running_broker(request, version)
    return brokers.get_amqp10_broker(shared) if has_amqp10 else shared


@pytest.fixture(scope="session")
def any_broker(request: pytest.FixtureRequest) -> TestBroker:
    """The newest available real broker, for tests that don't depend on the version."""
    found = brokers.list_broker_versions()
    shared = _get_running_broker(request, max(found, key=parse_version) if found else "none")
    return brokers.get_amqp10_broker(shared) if hasattr(request, "param") else shared


@pytest.fixture(scope="session")
def brokers_by_version(request: pytest.FixtureRequest) -> Callable[[str], TestBroker | None]:
    """Return a function that gives the broker for a version, or None if that version is unavailable."""
    return lambda version: _get_running_broker(request, version) if version in brokers.list_broker_versions() else None


@pytest.fixture
def vhost(request: pytest.FixtureRequest) -> Iterator[str]:
    """A fresh vhost on the test's `broker` (else on `any_broker`), deleted afterwards."""
    here = _get_test_broker(request)
    name = here.make_vhost()
    yield name
    here.delete_vhost(name)


@pytest.fixture
def amqp(request: pytest.FixtureRequest, vhost: str) -> Iterator[pika.BlockingConnection]:
    """An AMQP connection to the test's vhost."""
    client = _get_test_broker(request).connect(vhost)
    yield client
    if client.is_open:
        client.close()


@pytest.fixture
def watcher(request: pytest.FixtureRequest, vhost: str) -> Iterator[tuple[str, str]]:
    """The name and password of a monitoring user with empty permissions in `/` and the test's vhost."""
    here = _get_test_broker(request)
    name, password = here.make_monitoring_user("/", vhost)
    yield name, password
    here.delete_user(name)


@pytest.fixture(scope="session")
def django_db_modify_db_settings() -> None:
    """Start from a copy of an empty SQLite database."""
    from tests.support.warren.dashboard_server import copy_migrated_database  # noqa: PLC0415 - pytest must load plugins first

    if connection.vendor == "sqlite":
        copy_migrated_database(Path(connection.settings_dict["TEST"]["NAME"]))


@pytest.fixture(scope="session")
def django_db_keepdb() -> bool:
    return connection.vendor == "sqlite"


@pytest.fixture(scope="session")
def django_db_setup(django_db_setup: None) -> None:
    """Stop Django from recreating its permission rows after every flush, because Warren doesn't use them.

    A flush also deletes the default masking rules, which every installation has.
    """
    post_migrate.disconnect(dispatch_uid="django.contrib.auth.management.create_permissions")
    post_migrate.disconnect(create_contenttypes)
    post_migrate.connect(_restore_default_masking_rules, sender=apps.get_app_config("content"))


def _restore_default_masking_rules(using: str, plan: object = None, **_: object) -> None:
    # Only `migrate` has a plan, and its migrations add the rules themselves.
    if plan is None:
        migration = import_module("brokers.messages.content.migrations.0007_default_masking_rules")
        migration.add_rules(apps, connections[using].schema_editor())


@pytest.fixture(autouse=True)
def _fresh_memory() -> Iterator[None]:
    """Clear the per-broker caches, because the next test's database reuses broker IDs."""
    yield
    by_broker.clear_broker_caches()
    chart_series.clear_series_cache()
    snapshots.clear_table_cache()
    if streaming._running.total():
        # The test client doesn't close an unread download, which would count against the next test's limit.
        gc.collect()


@pytest.fixture
def without_problem_badge(monkeypatch):
    """For tests that count queries: the badge is cached for a few seconds, so its queries depend on timing."""
    from dashboard.shell import navigation  # noqa: PLC0415 - Django is not set up when this file is imported

    monkeypatch.setattr(navigation, "get_problem_count", lambda *_: navigation.ProblemCount())


def _get_test_broker(request: pytest.FixtureRequest) -> TestBroker:
    name = "broker" if "broker" in request.fixturenames else "any_broker"
    found: TestBroker = request.getfixturevalue(name)
    return found


def _get_running_broker(request: pytest.FixtureRequest, version: str) -> TestBroker:
    if version == "none":
        skip_unavailable("No RabbitMQ. Install rabbitmq-server, start Docker, or set WARREN_TEST_BROKERS.")
    # Slow tests compare lag, rates and states with the truth, so they need the interval that users' brokers have.
    if any(item.get_closest_marker("slow") for item in request.session.items):
        return brokers.get_test_broker(version)
    return brokers.get_test_broker(version, _QUICK_STATISTICS_MS)
