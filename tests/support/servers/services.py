"""Real nginx, PgBouncer, Redis and Sentinel processes on loopback ports."""

import os
import shutil
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import redis

from tests.support.installs.downloads import skip_unavailable
from tests.support.servers.certificates import make_certificate
from tests.support.servers.postgres import OWNER, Postgres
from tests.support.waiting import scale_timeout
from tests.support.warren.dashboard_server import DashboardServer, free_port, start_dashboard

MASTER = "Warren-Main"
PASSWORD, ENCODED_PASSWORD = "p@ss;/word", "p%40ss%3B%2Fword"
SENTINEL_PASSWORD = "sentinel-secret"


@dataclass
class Service:
    port: int
    process: subprocess.Popen[bytes]


@contextmanager
def _run_service(program: str, config: str, port: int, *flags: str, **options: Any) -> Iterator[Service]:
    """Run a server in a temporary directory. Its configuration file is the argument that `{}` marks."""
    path = shutil.which(program, path=f"{os.environ['PATH']}:/usr/sbin")
    if path is None:
        skip_unavailable(f"{program} is not installed. `.ci/run` installs it if it has permission.")
    with tempfile.TemporaryDirectory(prefix="warren-service-") as name:
        folder = Path(name)
        folder.chmod(0o755)
        (folder / "config").write_text(config)
        command = [path, *(flag.format(folder / "config", folder=folder) for flag in flags)]
        with (folder / "log").open("wb") as log:
            process = subprocess.Popen(command, cwd=folder, stdout=log, stderr=log, **options)
        try:
            end = time.monotonic() + scale_timeout(60)
            while not _is_listening(port):
                assert process.poll() is None, (folder / "log").read_text()
                assert time.monotonic() < end, f"{program} didn't start."
                time.sleep(0.02)
            yield Service(port, process)
        finally:
            process.kill()
            process.wait()


def _is_listening(port: int) -> bool:
    with suppress(OSError), socket.create_connection(("127.0.0.1", port), 1):
        return True
    return False


@contextmanager
def nginx(port: int, base_path: str, upstream_port: int, *, websockets: bool = True) -> Iterator[Service]:
    """Forward only `base_path`, with the configuration from docs/guides/deploy/running.md. Everything else is a 404."""
    temp_paths = "".join(f"{kind}_temp_path .;" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    upgrade = "proxy_set_header Upgrade $http_upgrade; proxy_set_header Connection $connection_upgrade;"
    config = f"""
        daemon off; master_process off; pid nginx.pid; events {{}}
        http {{
            access_log off; {temp_paths}
            map $http_upgrade $connection_upgrade {{ default upgrade; '' close; }}
            server {{
                listen 127.0.0.1:{port};
                location / {{ return 404; }}
                location {base_path}/ {{
                    proxy_pass http://127.0.0.1:{upstream_port};
                    proxy_http_version 1.1;
                    proxy_set_header Host $http_host;
                    proxy_set_header X-Forwarded-Proto $scheme;
                    proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for;
                    {upgrade if websockets else ""}
                    proxy_read_timeout 1h;
                    client_max_body_size 64m;
                }}
            }}
        }}"""
    with _run_service("nginx", config, port, "-e", "stderr", "-p", "{folder}", "-c", "{}") as service:
        yield service


@contextmanager
def behind_nginx(data_dir: Path, broker_url: str, base_path: str, **settings: str) -> Iterator[DashboardServer]:
    """Run Warren under a path. The server's `url` is nginx's and includes the path."""
    port = free_port()
    origin = f"http://127.0.0.1:{port}"
    settings |= {"WARREN_BASE_PATH": base_path, "WARREN_PROXIES": "1", "WARREN_TRUSTED_ORIGINS": origin}
    server = start_dashboard(data_dir, brokers=(broker_url,), environment=settings, wait=False)
    try:
        server.wait_for(seconds=480)
        with nginx(port, base_path, int(server.environment["WARREN_PORT"])):
            server.url = origin + base_path
            yield server
    finally:
        server.stop()


@contextmanager
def pgbouncer(postgres: Postgres, pool_size: int = 5) -> Iterator[str]:
    """Yield the pooled URL of a new database. Round robin moves each transaction to another server connection."""
    port, database = free_port(), postgres.create_database().rpartition("/")[2]
    config = (
        f"[databases]\n{database} = host={postgres.folder} user={OWNER}\n"
        f"[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\nauth_type = any\n"
        f"pool_mode = transaction\ndefault_pool_size = {pool_size}\nserver_round_robin = 1\nmax_client_conn = 200\n"
    )
    # PgBouncer refuses to run as root.
    with _run_service("pgbouncer", config, port, "{}", user="nobody" if os.geteuid() == 0 else None):
        yield f"postgres://{OWNER}@127.0.0.1:{port}/{database}"


def write_certificates(folder: Path, host: str = "127.0.0.1") -> Path:
    """Write ca.pem, and cert.pem and key.pem for both servers and clients."""
    ca = make_certificate("Test CA", authority=True)
    pair = make_certificate("redis", host, signed_by=ca)
    folder.mkdir(exist_ok=True)
    for name, text in {"ca": ca.cert_pem, "cert": pair.cert_pem, "key": pair.key_pem}.items():
        (folder / f"{name}.pem").write_text(text)
    return folder


def build_tls_settings(certificates: Path) -> dict[str, str]:
    return {f"WARREN_REDIS_{name.upper()}_FILE": str(certificates / f"{name}.pem") for name in ("ca", "cert", "key")}


@contextmanager
def redis_server(certificates: Path, *lines: str, is_sentinel: bool = False) -> Iterator[Service]:
    """Run a Redis that requires TLS, a client certificate and a password."""
    port = free_port()
    config = [
        *("bind 127.0.0.1", "port 0", f"tls-port {port}", "tls-replication yes"),
        *(f"tls-{kind}-file {certificates}/{name}.pem" for kind, name in _TLS_FILES.items()),
        f'requirepass "{SENTINEL_PASSWORD if is_sentinel else PASSWORD}"',
        *(() if is_sentinel else ('save ""', f'masterauth "{PASSWORD}"', "repl-diskless-sync-delay 0")),
        *lines,
    ]
    with _run_service("redis-server", "\n".join(config), port, "{}", *["--sentinel"] * is_sentinel) as service:
        yield service


@contextmanager
def plain_redis(port: int, *lines: str) -> Iterator[Service]:
    """Run a Redis without TLS, and kill it at the end."""
    config = "\n".join(["bind 127.0.0.1", f"port {port}", 'save ""', *lines])
    with _run_service("redis-server", config, port, "{}") as service:
        yield service


_TLS_FILES = {"ca-cert": "ca", "cert": "cert", "key": "key"}


@dataclass
class SentinelGroup:
    """A master, its replicas and three Sentinels."""

    certificates: Path
    servers: list[Service]
    sentinels: list[Service]

    @property
    def settings(self) -> dict[str, str]:
        return {
            "WARREN_REDIS_URL": f"rediss://:{ENCODED_PASSWORD}@{MASTER}/1",
            "WARREN_REDIS_SENTINELS": ",".join(f"127.0.0.1:{sentinel.port}" for sentinel in self.sentinels),
            "WARREN_REDIS_SENTINEL_PASSWORD": SENTINEL_PASSWORD,
            **build_tls_settings(self.certificates),
        }

    def client(self) -> redis.Redis:
        """Connect to the last Sentinel."""
        ca, cert, key = (str(self.certificates / f"{name}.pem") for name in ("ca", "cert", "key"))
        options = {"ssl": True, "ssl_ca_certs": ca, "ssl_certfile": cert, "ssl_keyfile": key}
        return redis.Redis("127.0.0.1", self.sentinels[-1].port, password=SENTINEL_PASSWORD, **options)

    def master(self) -> Service:
        with self.client() as client:
            _host, port = client.sentinel_get_master_addr_by_name(MASTER, return_responses=True)
        return next(server for server in self.servers if server.port == int(port))

    def is_ready(self) -> bool:
        """Return whether Sentinel has discovered a replica and its peers, and so can fail over."""
        with self.client() as client:
            state = client.sentinel_master(MASTER, return_responses=True)
        return bool(state["num-slaves"] and state["num-other-sentinels"] == len(self.sentinels) - 1)


@contextmanager
def sentinel_group(certificates: Path, *, replicas: int = 1, down_after_ms: int = 3000) -> Iterator[SentinelGroup]:
    with ExitStack() as stack:
        master = stack.enter_context(redis_server(certificates))
        replica = f"replicaof 127.0.0.1 {master.port}"
        servers = [master, *(stack.enter_context(redis_server(certificates, replica)) for _ in range(replicas))]
        lines = (
            f"sentinel monitor {MASTER} 127.0.0.1 {master.port} 2",
            f'sentinel auth-pass {MASTER} "{PASSWORD}"',
            f"sentinel down-after-milliseconds {MASTER} {down_after_ms}",
            f"sentinel failover-timeout {MASTER} 10000",
        )
        sentinels = [stack.enter_context(redis_server(certificates, *lines, is_sentinel=True)) for _ in range(3)]
        yield SentinelGroup(certificates, servers, sentinels)
