"""Runs the demo's RabbitMQ in a Docker container.

`prepare_container` creates the container, with its ports published on localhost only. Then
`python -m dashboard.demo.docker_rabbitmq FOLDER` runs it until a stop signal arrives. The stopped container keeps the
broker's data for the next start, as a local server's folder does.
"""

import hashlib
import secrets
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from tempfile import TemporaryDirectory

from brokers.core import clock
from dashboard.demo.local_rabbitmq import (
    DEMO_CONFIG_DIR,
    LocalBroker,
    is_broker_responding,
    is_port_free,
    load_broker,
    reserve_free_ports,
    save_broker,
)

IMAGE = "docker.io/library/rabbitmq:4-management"
CONFIG_ENVIRONMENT = {
    "RABBITMQ_CONFIG_FILES": "/demo/demo.conf",
    "RABBITMQ_ENABLED_PLUGINS_FILE": "/demo/enabled_plugins",
}
# Holds a digest of the container's settings, once RabbitMQ has completed a start with them.
_STARTED_FILE = "container-started"


class DockerError(Exception):
    """A Docker command failed. The message is shown to the user."""


def is_docker_available() -> bool:
    """Return whether a Docker engine responds within five seconds."""
    docker = shutil.which("docker")
    if docker is None:
        return False
    try:
        return subprocess.run([docker, "info"], capture_output=True, timeout=5, check=False).returncode == 0  # noqa: S603
    except subprocess.TimeoutExpired:
        return False


def prepare_container(folder: Path, report: Callable[[str], object]) -> LocalBroker:
    """Reuse the container of the previous start, or create one. Raises DockerError."""
    name = f"warren-demo-{hashlib.sha256(bytes(folder.resolve())).hexdigest()[:8]}"
    if _call_docker("stop", "-t", "2", name).returncode == 0:
        if broker := _load_reusable_broker(folder):
            return broker
        _require_docker("rm", "--force", "--volumes", name)
    if _call_docker("image", "inspect", IMAGE).returncode != 0:
        report(f"Pulling {IMAGE}.")
        if _call_docker("pull", IMAGE, capture=False).returncode != 0:
            raise DockerError(f"Docker could not pull {IMAGE}. See its output above.")
    amqp, management, prometheus = reserve_free_ports(3)
    broker = LocalBroker(name, "docker", amqp, management, prometheus, 0, 0, "warren-demo", secrets.token_hex(12))
    _create_container(broker)
    save_broker(folder, broker)
    return broker


def _load_reusable_broker(folder: Path) -> LocalBroker | None:
    try:
        broker, started = load_broker(folder), (folder / _STARTED_FILE).read_text()
    except OSError, ValueError, TypeError:
        return None
    return broker if started == _digest_settings(broker) and all(map(is_port_free, _map_ports(broker))) else None


def _digest_settings(broker: LocalBroker) -> str:
    files = [file.read_bytes() for file in sorted(DEMO_CONFIG_DIR.iterdir())]
    return hashlib.sha256(repr((IMAGE, broker, files)).encode()).hexdigest()


def _map_ports(broker: LocalBroker) -> dict[int, int]:
    return {broker.amqp_port: 5672, broker.management_port: 15672, broker.prometheus_port: 15692}


def _create_container(broker: LocalBroker) -> None:
    credentials = {"RABBITMQ_DEFAULT_USER": broker.username, "RABBITMQ_DEFAULT_PASS": broker.password}
    _require_docker(
        *("create", "--name", broker.node, "--hostname", "warren-demo"),
        *(f"--env={name}={value}" for name, value in (CONFIG_ENVIRONMENT | credentials).items()),
        *(f"--publish=127.0.0.1:{outside}:{inside}" for outside, inside in _map_ports(broker).items()),
        IMAGE,
    )
    # A bind mount would depend on the umask, on SELinux, and on the folders that Docker Desktop shares.
    with TemporaryDirectory() as temporary:
        copy = Path(shutil.copytree(DEMO_CONFIG_DIR, Path(temporary, "demo")))
        for path in (copy, *copy.iterdir()):
            path.chmod(0o755)
        _require_docker("cp", str(copy), f"{broker.node}:/")


def _call_docker(*arguments: str, capture: bool = True) -> subprocess.CompletedProcess[bytes]:
    sys.stdout.flush()
    return subprocess.run(["docker", *arguments], capture_output=capture, check=False)  # noqa: S603, S607


def _require_docker(*arguments: str) -> None:
    result = _call_docker(*arguments)
    if result.returncode != 0:
        raise DockerError(f"`docker {arguments[0]}` failed: {result.stderr.decode(errors='replace').strip()}")


def _run_container(folder: Path) -> int:
    broker, ready = load_broker(folder), False
    signals: list[int] = []
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        signal.signal(number, lambda received, _frame: signals.append(received))
    try:
        if _call_docker("container", "inspect", broker.node).returncode != 0:
            _create_container(broker)
        _require_docker("start", broker.node)
        waiter = subprocess.Popen(["docker", "wait", broker.node], stdout=subprocess.DEVNULL)  # noqa: S603, S607
        while not signals and waiter.poll() is None:
            if not ready and is_broker_responding(broker):
                ready = True
                (folder / _STARTED_FILE).write_text(_digest_settings(broker))
                sys.stdout.write(f"RabbitMQ is ready on {broker.management}, in the container {broker.node}\n")
            clock.sleep(0.2)
        if not signals:
            _call_docker("logs", "--tail", "25", broker.node, capture=False)
            if not ready:
                (folder / _STARTED_FILE).unlink(missing_ok=True)
            raise DockerError(f"Container {broker.node} exited.")
    except DockerError as error:
        sys.stderr.write(f"{error}\n")
        return 1
    finally:
        _call_docker("stop", "-t", "2", broker.node)
    return 0


if __name__ == "__main__":
    sys.exit(_run_container(Path(sys.argv[1])))
