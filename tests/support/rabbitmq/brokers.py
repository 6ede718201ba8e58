"""Provides real brokers from the first available source.

1. WARREN_TEST_RABBITMQ: versions to download and start, such as "3.10 4.3".
2. WARREN_TEST_BROKERS: brokers that are already running.
3. The machine's own rabbitmq-server.
4. Docker.

A session's brokers are shared by its xdist workers, and are stopped however the session ends.
"""

import json
import os
import secrets
import shutil
import signal
import subprocess
import time
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, ClassVar
from urllib.parse import quote, urlsplit

import pika
import psutil
import pytest
import requests

from brokers.rabbitmq.connect.permission_levels import LEVELS
from dashboard.demo.local_rabbitmq import LocalBroker, find_rabbitmq_server_executable
from tests.support.installs.downloads import file_lock
from tests.support.rabbitmq import production_profile
from tests.support.rabbitmq.node import read_node, start_node
from tests.support.rabbitmq.versions import find_system_version, list_selected_versions, parse_version
from tests.support.waiting import scale_timeout, wait_until

RUN_DIR = "WARREN_TEST_RUN_DIR"
_SOURCE = "WARREN_TEST_SOURCE"
_PROFILE = "WARREN_TEST_PROFILE"
# Enabled on 4.x only, so that tests see brokers with and without them.
_OPTIONAL_PLUGINS = (
    "rabbitmq_consistent_hash_exchange",
    "rabbitmq_event_exchange",
    "rabbitmq_federation",
    "rabbitmq_federation_management",
    "rabbitmq_shovel",
    "rabbitmq_shovel_management",
)
DEFAULT_STATISTICS_INTERVAL_MS = 5000
# The tags of the official Docker images to run, without `-management`.
_IMAGES = tuple(os.environ.get("WARREN_TEST_VERSIONS", "4.0 4.1").split())


@dataclass(frozen=True)
class TestBroker:
    """A running broker. Only the `amqp` URL, which points at the vhost `/`, includes credentials."""

    __test__: ClassVar[bool] = False

    version: str
    amqp: str
    management: str
    prometheus: str
    username: str
    password: str
    # Each node's name and its amqp, management, prometheus and stream URLs, if known.
    nodes: list[dict[str, Any]] = field(default_factory=list)

    @property
    def management_url(self) -> str:
        """The management URL with credentials, in the format of WARREN_BROKERS."""
        scheme, rest = self.management.split("://", 1)
        return f"{scheme}://{quote(self.username, safe='')}:{quote(self.password, safe='')}@{rest}"

    @property
    def release(self) -> tuple[int, ...]:
        """The version as numbers: (3, 10), (4, 0)."""
        return parse_version(self.version)

    @property
    def warren_settings(self) -> dict[str, str]:
        """The URL and users that Warren connects with, as fields of BrokerInput and WARREN_BROKER_CONFIG."""
        return {"management_url": self.management, "username": self.username, "password": self.password}

    def api(self, method: str, path: str, body: Any = None, *, expect: tuple[int, ...] = ()) -> Any:
        """Call the management API as the administrator. `path` is URL-encoded and relative to `/api/`.

        Raises AssertionError with the response if the status is neither 2xx nor in `expect`.
        """
        for _ in range(3):
            answer = requests.request(
                method,
                f"{self.management}/api/{path}",
                auth=(self.username, self.password),
                json=body,
                timeout=scale_timeout(30),
            )
            # RabbitMQ can return 500 while another test is deleting a vhost.
            if method != "GET" or answer.status_code != 500:
                break
            time.sleep(0.2)
        assert answer.ok or answer.status_code in expect, f"{method} {path}: {answer.status_code} {answer.text[:500]}"
        return answer.json() if answer.content and answer.ok else None

    def skip_without(self, *plugins: str) -> None:
        """Skip the test unless these plugins are enabled. The tests' own broker has only a few."""
        if missing := set(plugins) - set(self.api("GET", "nodes")[0].get("enabled_plugins", ())):
            pytest.skip(f"This broker doesn't have {', '.join(sorted(missing))}.")

    def add_vhost(self, name: str) -> None:
        self.api("PUT", f"vhosts/{quote(name, safe='')}", {})

    def make_vhost(self, prefix: str = "test") -> str:
        """Create a vhost with a random name, and return the name."""
        name = f"{prefix}-{secrets.token_hex(5)}"
        self.add_vhost(name)
        self.api(
            "PUT",
            f"permissions/{quote(name, safe='')}/{quote(self.username, safe='')}",
            {"configure": ".*", "write": ".*", "read": ".*"},
        )
        return name

    def delete_vhost(self, name: str) -> None:
        """Delete a vhost if it exists."""
        self.api("DELETE", f"vhosts/{quote(name, safe='')}", expect=(404,))

    def make_monitoring_user(self, *vhosts: str) -> tuple[str, str]:
        """Create a monitoring user with empty permissions in the vhosts, and return its name and password."""
        name, password = f"watch-{secrets.token_hex(5)}", secrets.token_hex(8)
        self.api("PUT", f"users/{name}", {"password": password, "tags": "monitoring"})
        for vhost in vhosts:
            row = {"configure": "", "write": "", "read": ""}
            self.api("PUT", f"permissions/{quote(vhost, safe='')}/{name}", row)
        return name, password

    def delete_user(self, name: str) -> None:
        """Delete a user if it exists."""
        self.api("DELETE", f"users/{quote(name, safe='')}", expect=(404,))

    def connect(self, vhost: str = "/", name: str = "") -> pika.BlockingConnection:
        """Open an AMQP connection to a vhost as the administrator. `name` is the connection name."""
        address = self.amqp.rsplit("/", 1)[0]
        parameters = pika.URLParameters(f"{address}/{quote(vhost, safe='')}")
        parameters.blocked_connection_timeout = 30
        # Tests leave connections idle for longer than the heartbeat timeout.
        parameters.heartbeat = 0
        if name:
            parameters.client_properties = {"connection_name": name}
        return pika.BlockingConnection(parameters)


@dataclass(frozen=True)
class ProductionBroker(TestBroker):
    """A broker with the production profile. Tests use the administrator, and Warren uses the manual's users.

    For the level *Handle messages*, use `replace(broker, management_user="warren-messages")`.
    """

    management_user: str = "warren-admin"

    @property
    def warren_settings(self) -> dict[str, str]:
        users = {"username": "warren", "acting_username": self.management_user, "acting_password": self.password}
        return super().warren_settings | users

    def set_up(self) -> None:
        """Create the users that the manual recommends, and prepare the vhost `/`."""
        for level in LEVELS:
            self.api("PUT", f"users/{level.username}", {"password": self.password, "tags": ",".join(level.tags)})
        self.add_vhost("/")

    def add_vhost(self, name: str) -> None:
        """Create a vhost with the catch-all policies, and with the permissions of Warren's users."""
        super().add_vhost(name)
        vhost = quote(name, safe="")
        for level in LEVELS:
            row = dict(zip(("configure", "write", "read"), level.permissions, strict=True))
            self.api("PUT", f"permissions/{vhost}/{level.username}", row)
        for policy, body in production_profile.POLICIES.items():
            self.api("PUT", f"policies/{vhost}/{policy}", body)


def list_broker_versions() -> list[str]:
    """Return this session's broker versions, which are the `broker` fixture's IDs in every worker."""
    source = os.environ.get(_SOURCE) or choose_source()
    if source == "docker":
        return list(_IMAGES)
    if source == "local":
        return list_selected_versions() or [find_system_version()]
    return [str(one["version"]) for one in _load_configured_brokers()]


def list_version_params() -> list[Any]:
    """Return a pytest parameter for each version, with the marker that selects it for that version's stage."""
    return [pytest.param(one, marks=pytest.mark.version(number=one)) for one in list_broker_versions()]


def choose_source() -> str:
    """Choose the session's broker source, and store it in the environment for the workers."""
    if list_selected_versions():
        source = "local"
    elif os.environ.get(_PROFILE):
        raise pytest.UsageError(f"{_PROFILE} requires a 4.x version in WARREN_TEST_RABBITMQ.")
    elif os.environ.get("WARREN_TEST_BROKERS"):
        source = "given"
    elif find_rabbitmq_server_executable() is not None:
        source = "local"
    elif _is_docker_available():
        source = "docker"
    else:
        source = "none"
    os.environ[_SOURCE] = source
    return source


def get_test_broker(version: str, statistics_interval_ms: int = DEFAULT_STATISTICS_INTERVAL_MS) -> TestBroker:
    """Return the broker of a version, starting it if this session hasn't yet.

    The statistics interval applies only if this call starts a local node.
    """
    found = next((one for one in _load_configured_brokers() if str(one["version"]) == version), None)
    if found is not None and os.environ.get(_SOURCE) != "local":
        broker = TestBroker(
            version=version,
            **{name: found[name] for name in ("amqp", "management", "prometheus", "username", "password")},
        )
        return replace(broker, nodes=found.get("nodes") or _fetch_nodes(broker))
    folder = Path(os.environ[RUN_DIR])
    with file_lock(folder / f"broker-{version}.lock"):
        if profile := os.environ.get(_PROFILE):
            return _ensure_production_broker(folder, version, prometheus=production_profile.VARIANTS[profile])
        return (
            _ensure_docker_broker(folder, version)
            if os.environ[_SOURCE] == "docker"
            else _ensure_local_broker(folder, version, statistics_interval_ms)
        )


def get_amqp10_broker(shared: TestBroker) -> TestBroker:
    """Return a second node for AMQP 1.0 clients. Their first sign-in changes how Warren reads every queue of a node."""
    if os.environ.get(_SOURCE) != "local" or shared.release < (4,):
        return shared
    folder = Path(os.environ[RUN_DIR])
    with file_lock(folder / f"broker-{shared.version}-amqp10.lock"):
        return _ensure_local_broker(folder, shared.version, 500, "-amqp10")


def stop_session_brokers(folder: Path) -> None:
    """Stop the brokers that a session started, and remove its folder."""
    for file in folder.glob("container-*"):
        subprocess.run(["docker", "rm", "--force", file.read_text()], capture_output=True, check=False)
    for file in folder.glob("keeper-*"):
        pid = int(file.read_text())
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGTERM)
        end = time.monotonic() + 8
        while time.monotonic() < end and not _has_exited(pid):
            time.sleep(0.1)
    shutil.rmtree(folder, ignore_errors=True)


def _load_configured_brokers() -> list[dict[str, Any]]:
    found: list[dict[str, Any]] = json.loads(os.environ.get("WARREN_TEST_BROKERS") or "[]")
    return found


def _fetch_nodes(broker: TestBroker) -> list[dict[str, Any]]:
    """Fetch the nodes of a broker configured without them, and give each the broker's own URLs."""
    host = urlsplit(broker.management).hostname
    listeners = broker.api("GET", "overview")["listeners"]
    streams = {one["node"]: one["port"] for one in listeners if one["protocol"] == "stream"}
    return [
        {
            "name": node["name"],
            "amqp": broker.amqp,
            "management": broker.management,
            "prometheus": broker.prometheus,
            "stream": f"rabbitmq-stream://{host}:{streams.get(node['name'], 5552)}",
        }
        for node in broker.api("GET", "nodes")
    ]


def _is_docker_available() -> bool:
    if shutil.which("docker") is None:
        return False
    try:
        return (
            subprocess.run(["docker", "info"], capture_output=True, timeout=scale_timeout(10), check=False).returncode
            == 0
        )
    except subprocess.TimeoutExpired:
        return False


def _ensure_local_broker(folder: Path, version: str, statistics_interval_ms: int, suffix: str = "") -> TestBroker:
    """Return the session's local node. The first caller starts it, and it exits with the session."""
    data = folder / f"rabbitmq-{version}{suffix}"
    keeper = folder / f"keeper-{version}{suffix}"
    if not keeper.exists():
        # Without a cluster name, RabbitMQ resolves its hostname in many requests, and slow DNS fails tests.
        config = f"cluster_name = warren-test-{version}\ncollect_statistics_interval = {statistics_interval_ms}"
        plugins = _OPTIONAL_PLUGINS if parse_version(version) >= (4,) else ()
        owner_pid = int((folder / "pid").read_text())
        keeper.write_text(str(start_node(data, version, owner_pid=owner_pid, config=config, plugins=plugins).pid))
        # Until its first statistics, a node seems to have no plugins, and tests that need one would be skipped.
        broker = as_test_broker(read_node(data))
        wait_until(lambda: broker.api("GET", "nodes")[0].get("enabled_plugins"), 60, "the node reports its plugins")
    return as_test_broker(read_node(data))


def _ensure_production_broker(folder: Path, version: str, *, prometheus: bool) -> ProductionBroker:
    """Return the session's local node, like `_ensure_local_broker` but with the production profile."""
    data = folder / f"rabbitmq-{version}"
    keeper = folder / f"keeper-{version}"
    if not keeper.exists():
        options = production_profile.build_node_options(prometheus=prometheus, config={})
        owner_pid = int((folder / "pid").read_text())
        keeper.write_text(str(start_node(data, version, owner_pid=owner_pid, **options).pid))
        as_production_broker(read_node(data)).set_up()
    return as_production_broker(read_node(data))


def as_production_broker(local: LocalBroker) -> ProductionBroker:
    return ProductionBroker(**vars(as_test_broker(local)))


def as_test_broker(local: LocalBroker) -> TestBroker:
    """Return a local node as a single-node broker."""
    version = ".".join(local.version.split(".")[:2])
    node = {
        "name": local.node,
        "amqp": local.amqp,
        "management": local.management,
        "prometheus": local.prometheus,
        "stream": f"rabbitmq-stream://{local.username}:{local.password}@{local.host}:{local.stream_port}/%2F",
    }
    return TestBroker(
        version, local.amqp, local.management, local.prometheus, local.username, local.password, nodes=[node]
    )


def _ensure_docker_broker(folder: Path, version: str) -> TestBroker:
    """Return the session's container for a version, starting it on first use."""
    name = f"{folder.name}-{version}".replace(".", "-")
    if not (folder / f"container-{version}").exists():
        subprocess.run(
            ["docker", "run", "--detach", "--rm", "--name", name, "--hostname", "warren-test"]
            + [f"--publish=127.0.0.1::{port}" for port in (5672, 15672, 15692)]
            + [f"rabbitmq:{version}-management"],
            check=True,
            capture_output=True,
        )
        (folder / f"container-{version}").write_text(name)
    amqp, management, prometheus = (
        subprocess.run(["docker", "port", name, str(port)], check=True, capture_output=True, text=True)
        .stdout.splitlines()[0]
        .strip()
        for port in (5672, 15672, 15692)
    )
    broker = TestBroker(
        version,
        f"amqp://guest:guest@{amqp}/%2F",
        f"http://{management}",
        f"http://{prometheus}/metrics",
        "guest",
        "guest",
    )
    end = time.monotonic() + scale_timeout(120)
    while True:
        try:
            broker.api("GET", "overview")
            broker.connect().close()
        except requests.RequestException, AssertionError, pika.exceptions.AMQPError:
            assert time.monotonic() < end, f"rabbitmq:{version}-management did not become ready."
            time.sleep(0.5)
        else:
            return replace(broker, nodes=_fetch_nodes(broker))


def _has_exited(pid: int) -> bool:
    try:
        return psutil.Process(pid).status() == psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return True
