"""Runs an isolated RabbitMQ node on free localhost ports, using the installed `rabbitmq-server`.

The node keeps all of its files in one folder. It shares nothing with the system's RabbitMQ: not /etc/rabbitmq, epmd or
the Erlang cookie.

Start it with `python -m dashboard.demo.local_rabbitmq FOLDER --watch PID`. The node stops when the command receives a
signal, or when the process PID exits or is killed.
"""

import argparse
import base64
import http.client
import json
import os
import re
import secrets
import select
import shutil
import signal
import socket
import subprocess
import sys
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from types import FrameType

from dashboard.install.supervisor.portability import does_process_exist, request_signal_on_parent_exit

# Debian's /usr/sbin/rabbitmq-server is a wrapper that switches to the `rabbitmq` user, so use the real server.
_SERVERS = (
    "/usr/lib/rabbitmq/bin/rabbitmq-server",
    "/opt/homebrew/opt/rabbitmq/sbin/rabbitmq-server",
    "/usr/local/opt/rabbitmq/sbin/rabbitmq-server",
)
# The plugins and settings of the demo's broker, wherever it runs.
DEMO_CONFIG_DIR = Path(__file__).with_name("rabbitmq")
_PLUGINS = ("rabbitmq_management", "rabbitmq_prometheus", "rabbitmq_stream", "rabbitmq_stream_management")


class LocalRabbitMQError(Exception):
    """RabbitMQ is not installed or failed to start. The message is shown to the user."""


@dataclass(frozen=True, slots=True)
class LocalBroker:
    """The ports of a local node, and the credentials of its administrator."""

    node: str
    version: str
    amqp_port: int
    management_port: int
    prometheus_port: int
    distribution_port: int
    epmd_port: int
    username: str
    password: str
    stream_port: int = 0  # 0 for a container
    host: str = "127.0.0.1"

    @property
    def amqp(self) -> str:
        """The AMQP URL of the vhost `/`, with credentials."""
        return f"amqp://{self.username}:{self.password}@{self.host}:{self.amqp_port}/%2F"

    @property
    def management(self) -> str:
        """The management API URL, without credentials."""
        return f"http://{self.host}:{self.management_port}"

    @property
    def prometheus(self) -> str:
        return f"http://{self.host}:{self.prometheus_port}/metrics"


def save_broker(folder: Path, broker: LocalBroker) -> None:
    """Write the broker's ports and credentials to a file that only this user can read."""
    draft = folder / "broker.json.new"
    draft.touch(mode=0o600)
    draft.write_text(json.dumps(asdict(broker)))
    draft.replace(folder / "broker.json")


def load_broker(folder: Path) -> LocalBroker:
    return LocalBroker(**json.loads((folder / "broker.json").read_text()))


def find_rabbitmq_server_executable() -> Path | None:
    """Return the path of an installed rabbitmq-server that the current user can run, or None."""
    for candidate in (*_SERVERS, shutil.which("rabbitmq-server")):
        if candidate and os.access(candidate, os.X_OK):
            return Path(candidate)
    return None


def detect_server_version(server: Path) -> str:
    """Return the RabbitMQ version in the names of its installation folders, such as "3.10.8", or "unknown"."""
    for parent in (server.resolve().parent.parent / "lib", server.resolve().parent.parent / "plugins"):
        for folder in sorted(parent.glob("rabbitmq_server-*")) + sorted(parent.glob("rabbit-*")):
            match = re.search(r"-(\d+\.\d+\.\d+)", folder.name)
            if match:
                return match.group(1)
    match = re.search(r"/rabbitmq[_/-](?:server[_-])?(\d+\.\d+\.\d+)/", str(server.resolve()))
    return match.group(1) if match else "unknown"


class LocalRabbitMQ:
    """A node that keeps its files in `folder`. Call `prepare`, `start` and `stop` in order. Each can be repeated."""

    def __init__(self, folder: Path, username: str = "warren-demo", server: Path | None = None) -> None:
        self.folder = folder.resolve()
        self.username = username
        self._chosen_server = server
        self._processes: list[subprocess.Popen[bytes]] = []

    def prepare(self) -> LocalBroker:
        """Write the node's configuration files, and return its ports and credentials.

        If the node has run before, it keeps its name and password, and also its ports if they are still free. Raises
        LocalRabbitMQError if RabbitMQ is not installed.
        """
        server = self._get_server_path()
        self.folder.mkdir(parents=True, exist_ok=True, mode=0o700)
        if not (self.folder / "data" / "complete").exists():
            # An interrupted first start leaves tables that the next start would wait for forever.
            shutil.rmtree(self.folder / "data", ignore_errors=True)
        for name in ("data", "log"):
            (self.folder / name).mkdir(exist_ok=True)
        version = detect_server_version(server)
        broker = self._load_saved_broker(version) or self._build_new_broker(version)
        save_broker(self.folder, broker)
        self._write_plugins(_PLUGINS)
        (self.folder / "env.conf").write_text("")
        (self.folder / "advanced.config").write_text("[].\n")
        conf = self.folder / "rabbitmq.conf"
        conf.touch(mode=0o600)
        conf.write_text(_render_config(broker))
        return broker

    def extend_configuration(self, config: str, plugins: Sequence[str], without_plugins: Sequence[str] = ()) -> None:
        """Append lines to rabbitmq.conf, and enable or disable plugins. Call this after `prepare`."""
        self._write_plugins([name for name in dict.fromkeys((*_PLUGINS, *plugins)) if name not in without_plugins])
        with (self.folder / "rabbitmq.conf").open("a") as file:
            file.write(f"{config}\n")

    def start(self, broker: LocalBroker) -> None:
        """Start epmd and the node as child processes that exit with this process."""
        environment = self._build_environment(broker)
        epmd = _find_epmd(environment["PATH"])
        self._spawn_process("epmd", [str(epmd), "-port", str(broker.epmd_port), "-address", "127.0.0.1"], environment)
        self._spawn_process("server", [str(self._get_server_path())], environment)

    def is_running(self) -> bool:
        return bool(self._processes) and self._processes[-1].poll() is None

    def stop(self, seconds: float = 2.5) -> None:
        """Ask the node to shut down, and kill it if it is still running after `seconds`.

        A short wait is enough, because RabbitMQ closes its message stores within 0.1 s, although version 3.10 takes
        another six seconds to exit.
        """
        for process in reversed(self._processes):
            if process.poll() is None:
                process.terminate()
                try:
                    process.wait(seconds)
                except subprocess.TimeoutExpired:
                    process.kill()
                    process.wait()
        self._processes.clear()

    def _write_plugins(self, names: Sequence[str]) -> None:
        (self.folder / "enabled_plugins").write_text(f"[{','.join(names)}].\n")

    def _get_server_path(self) -> Path:
        server = self._chosen_server or find_rabbitmq_server_executable()
        if server is None:
            raise LocalRabbitMQError(
                "rabbitmq-server is not installed. Use Docker, or install RabbitMQ with your package manager, such "
                "as `apt-get install rabbitmq-server` or `brew install rabbitmq`."
            )
        return server

    def _load_saved_broker(self, version: str) -> LocalBroker | None:
        try:
            stored = load_broker(self.folder)
        except OSError, ValueError, TypeError:
            return None
        if stored.version != version:
            # Another RabbitMQ version can't use this node's data.
            shutil.rmtree(self.folder / "data")
            (self.folder / "data").mkdir()
            return None
        names = ("amqp_port", "management_port", "prometheus_port", "distribution_port", "epmd_port", "stream_port")
        taken = [name for name in names if not is_port_free(getattr(stored, name))]
        return replace(stored, **dict(zip(taken, reserve_free_ports(len(taken)), strict=True)))  # type: ignore[arg-type]

    def _build_new_broker(self, version: str) -> LocalBroker:
        node = f"warren-{secrets.token_hex(4)}@localhost"
        amqp, management, prometheus, distribution, epmd, stream = reserve_free_ports(6)
        password = secrets.token_hex(12)
        return LocalBroker(
            node, version, amqp, management, prometheus, distribution, epmd, self.username, password, stream
        )

    def _build_environment(self, broker: LocalBroker) -> dict[str, str]:
        folder = str(self.folder)
        return {
            "PATH": os.environ.get("PATH", "/usr/bin:/bin"),
            "LANG": "C.UTF-8",
            "HOME": folder,
            "ERL_CRASH_DUMP": f"{folder}/log/erl_crash.dump",
            "ERL_EPMD_PORT": str(broker.epmd_port),
            "ERL_EPMD_ADDRESS": "127.0.0.1",
            # Keep Erlang distribution on loopback, and use only our own epmd.
            "ERL_AFLAGS": "-start_epmd false -kernel inet_dist_use_interface {127,0,0,1}",
            # Disable busy waiting, so that an idle node uses almost no CPU.
            "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": "+sbwt none +sbwtdcpu none +sbwtdio none",
            # Makes the script exec the VM instead of waiting for it, so that our child process is the node itself.
            "RUNNING_UNDER_SYSTEMD": "true",
            "RABBITMQ_NODENAME": broker.node,
            "RABBITMQ_DIST_PORT": str(broker.distribution_port),
            "RABBITMQ_CONF_ENV_FILE": f"{folder}/env.conf",
            "RABBITMQ_CONFIG_FILE": f"{folder}/rabbitmq.conf",
            "RABBITMQ_ADVANCED_CONFIG_FILE": f"{folder}/advanced.config",
            "RABBITMQ_LOG_BASE": f"{folder}/log",
            "RABBITMQ_ENABLED_PLUGINS_FILE": f"{folder}/enabled_plugins",
            "RABBITMQ_PID_FILE": f"{folder}/pid",
            "RABBITMQ_MNESIA_BASE": f"{folder}/data",
            "RABBITMQ_MNESIA_DIR": f"{folder}/data/db",
        }

    def _spawn_process(self, name: str, command: list[str], environment: Mapping[str, str]) -> None:
        with (self.folder / "log" / f"{name}.out").open("wb") as output:
            self._processes.append(
                subprocess.Popen(  # noqa: S603 - the command is found above, not given by anybody
                    command,
                    env=dict(environment),
                    cwd=self.folder,
                    stdin=subprocess.DEVNULL,
                    stdout=output,
                    stderr=subprocess.STDOUT,
                    preexec_fn=_exit_when_parent_exits,  # noqa: PLW1509 - one thread only
                )
            )

    def read_output_tail(self) -> str:
        output = (self.folder / "log" / "server.out").read_text(errors="replace")
        return "\n".join(output.splitlines()[-25:]) or "(nothing)"


def _exit_when_parent_exits() -> None:
    """Make Linux kill this process when the thread that started it exits. Use this as Popen's `preexec_fn`."""
    os.setpgid(0, 0)
    request_signal_on_parent_exit(signal.SIGKILL)


def _render_config(broker: LocalBroker) -> str:
    # By default, the quorum queue write-ahead log takes 512 MB and the node's log file grows without limit.
    return f"""\
listeners.tcp.1 = 127.0.0.1:{broker.amqp_port}
management.tcp.ip = 127.0.0.1
management.tcp.port = {broker.management_port}
prometheus.tcp.ip = 127.0.0.1
prometheus.tcp.port = {broker.prometheus_port}
stream.listeners.tcp.1 = 127.0.0.1:{broker.stream_port}
stream.advertised_host = 127.0.0.1
stream.advertised_port = {broker.stream_port}
default_user = {broker.username}
default_pass = {broker.password}
disk_free_limit.absolute = 50MB
raft.wal_max_size_bytes = 16000000
log.file.rotation.size = 5000000
log.file.rotation.count = 2
"""


def _find_epmd(path: str) -> Path:
    # Homebrew doesn't put a versioned Erlang, such as erlang@27, on the PATH.
    homebrew = (
        epmd for prefix in ("/opt/homebrew", "/usr/local") for epmd in Path(prefix).glob("opt/erlang*/bin/epmd")
    )
    for candidate in (shutil.which("epmd", path=path), "/usr/lib/erlang/bin/epmd", *homebrew):
        if candidate and os.access(candidate, os.X_OK):
            return Path(candidate)
    raise LocalRabbitMQError("Erlang's epmd was not found. Install Erlang, and add its bin folder to PATH.")


def reserve_free_ports(count: int) -> list[int]:
    """Reserve `count` free localhost ports. The reservation lasts about a minute."""
    return [_reserve_port() for _ in range(count)]


def _reserve_port() -> int:
    """Leave a port in TIME_WAIT. The kernel then won't pick it for another socket, but a server can still bind it."""
    with socket.create_server(("127.0.0.1", 0)) as listener, socket.create_connection(listener.getsockname()):
        listener.accept()[0].close()
        return int(listener.getsockname()[1])


def is_port_free(port: int) -> bool:
    if not port:  # No port has been chosen yet.
        return False
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True


def is_broker_responding(broker: LocalBroker, *, has_prometheus: bool = True) -> bool:
    """Return whether AMQP, the management API and the Prometheus endpoint all respond."""
    token = base64.b64encode(f"{broker.username}:{broker.password}".encode()).decode()
    endpoints = [(broker.management_port, "/api/overview", {"Authorization": f"Basic {token}"})]
    if has_prometheus:
        endpoints.append((broker.prometheus_port, "/metrics", {}))
    try:
        socket.create_connection((broker.host, broker.amqp_port), 1).close()
        for port, path, headers in endpoints:
            connection = http.client.HTTPConnection(broker.host, port, timeout=5)
            connection.request("GET", path, headers=headers)
            status = connection.getresponse().status
            connection.close()
            if status != http.client.OK:
                return False
    except OSError, http.client.HTTPException:
        return False
    return True


def _run_node(options: argparse.Namespace) -> int:
    """Run the node until a stop signal arrives or the watched process exits. Return 1 if the node failed."""
    folder: Path = options.folder
    has_prometheus = "rabbitmq_prometheus" not in options.without_plugins
    reading, writing = os.pipe()

    def request_stop(_number: int, _snapshot: FrameType | None) -> None:
        os.write(writing, b"x")

    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        signal.signal(number, request_stop)
    node = LocalRabbitMQ(folder, server=options.server)
    (folder / "ready").unlink(missing_ok=True)
    try:
        broker = node.prepare()
        node.extend_configuration(options.config, options.plugins, options.without_plugins)
        node.start(broker)
        ready = False
        while True:
            if select.select([reading], [], [], 0.2)[0] or (options.watch and not does_process_exist(options.watch)):
                return 0
            if not node.is_running():
                sys.stderr.write(f"RabbitMQ exited. Last log lines:\n{node.read_output_tail()}\n")
                return 1
            if not ready and is_broker_responding(broker, has_prometheus=has_prometheus):
                ready = True
                (folder / "data" / "complete").touch()
                (folder / "ready").write_text(str(os.getpid()))
                sys.stdout.write(f"RabbitMQ {broker.version} is ready on {broker.management}\n")
                sys.stdout.flush()
    except LocalRabbitMQError as error:
        sys.stderr.write(f"{error}\n")
        return 1
    finally:
        (folder / "ready").unlink(missing_ok=True)
        node.stop()


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path)
    parser.add_argument("--watch", type=int, default=None, metavar="PID")
    parser.add_argument("--server", type=Path, default=None, help="default: the installed rabbitmq-server")
    parser.add_argument("--demo", action="store_true", help="add the demo's plugins and settings")
    parser.add_argument("--config", default="", help="lines to append to rabbitmq.conf")
    parser.add_argument("--plugins", nargs="*", default=[], help="more plugins to enable")
    parser.add_argument("--without-plugins", nargs="*", default=[], help="default plugins to disable")
    arguments = parser.parse_args()
    if arguments.demo:
        arguments.config += "\n" + (DEMO_CONFIG_DIR / "demo.conf").read_text()
        arguments.plugins += re.findall(r"\w+", (DEMO_CONFIG_DIR / "enabled_plugins").read_text())
    return _run_node(arguments)


if __name__ == "__main__":
    sys.exit(main())
