"""Runs Prometheus from Debian's package, unpacked into a folder without installing it."""

import json
import shutil
import subprocess
import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import requests

from tests.support.warren.dashboard_server import free_port


@dataclass(frozen=True)
class DiskUsage:
    """Disk usage in bytes. `block` covers chunks, index and metadata, and `wal` the write-ahead log."""

    samples: int
    series: int
    block: int
    chunks: int
    index: int
    wal: int


def find_prometheus_binaries(folder: Path) -> Path:
    """Return the folder with `prometheus` and `promtool`, unpacking Debian's package if necessary.

    Raises AssertionError with apt's output if the package can't be downloaded.
    """
    found = shutil.which("prometheus")
    if found and shutil.which("promtool"):
        return Path(found).parent
    folder.mkdir(parents=True, exist_ok=True)
    if not list(folder.glob("prometheus_*.deb")):
        got = subprocess.run(
            ["apt-get", "download", "prometheus"], cwd=folder, check=False, capture_output=True, text=True
        )
        assert got.returncode == 0, f"Debian's package prometheus can't be had: {got.stderr}"
    package = next(folder.glob("prometheus_*.deb"))
    subprocess.run(["dpkg-deb", "-x", str(package), str(folder / "unpacked")], check=True)
    return folder / "unpacked" / "usr" / "bin"


class Prometheus:
    """A Prometheus process and its data folder. `scrape` is optional scrape configuration."""

    def __init__(self, programs: Path, folder: Path, scrape: str = "") -> None:
        self.programs, self.folder = programs, folder
        self.data = folder / "data"
        folder.mkdir(parents=True, exist_ok=True)
        (folder / "prometheus.yml").write_text(f"global: {{scrape_interval: 5s, scrape_timeout: 5s}}\n{scrape}")
        self.url = ""
        self.process: subprocess.Popen[bytes] | None = None

    def start(self) -> Prometheus:
        """Start Prometheus and wait until it is ready."""
        port = free_port()
        self.url = f"http://127.0.0.1:{port}"
        with (self.folder / "log").open("wb") as log:
            self.process = subprocess.Popen(
                [
                    str(self.programs / "prometheus"),
                    f"--config.file={self.folder / 'prometheus.yml'}",
                    f"--storage.tsdb.path={self.data}",
                    f"--web.listen-address=127.0.0.1:{port}",
                    "--web.enable-admin-api",
                    "--storage.tsdb.retention.time=400d",
                ],
                stdout=log,
                stderr=subprocess.STDOUT,
            )
        end = time.monotonic() + 120
        while time.monotonic() < end:
            try:
                if requests.get(f"{self.url}/-/ready", timeout=5).ok:
                    return self
            except requests.RequestException:
                pass
            assert self.process.poll() is None, (self.folder / "log").read_text()[-3000:]
            time.sleep(0.2)
        raise AssertionError("Prometheus was not ready within 120 s.")

    @property
    def pid(self) -> int:
        assert self.process is not None
        return self.process.pid

    def stop(self) -> None:
        if self.process is not None and self.process.poll() is None:
            self.process.terminate()
            self.process.wait(60)

    def get(self, path: str, **parameters: Any) -> Any:
        """Call the Prometheus API, and return the response's `data`."""
        answer = requests.get(f"{self.url}/api/v1/{path}", params=parameters, timeout=300)
        assert answer.ok, answer.text[:500]
        return answer.json()["data"]

    def time_query(self, path: str, **parameters: Any) -> tuple[float, Any]:
        """Call the Prometheus API, and return the elapsed milliseconds and the result."""
        began = time.perf_counter()
        answer = requests.get(f"{self.url}/api/v1/{path}", params=parameters, timeout=300)
        took = (time.perf_counter() - began) * 1000
        assert answer.ok, answer.text[:500]
        return took, answer.json()["data"]["result"]

    def measure_disk_usage(self) -> DiskUsage:
        """Write the in-memory data to a block through the admin API, and measure the blocks and the WAL."""
        answer = requests.post(f"{self.url}/api/v1/admin/tsdb/snapshot", timeout=600)
        assert answer.ok, answer.text[:500]
        snapshot = self.data / "snapshots" / answer.json()["data"]["name"]
        blocks = [one for one in snapshot.iterdir() if (one / "meta.json").exists()]
        told = [json.loads((one / "meta.json").read_text())["stats"] for one in blocks]
        return DiskUsage(
            samples=sum(one["numSamples"] for one in told),
            series=max((one["numSeries"] for one in told), default=0),
            block=sum(sum_file_sizes(one) for one in blocks),
            chunks=sum(sum_file_sizes(one / "chunks") for one in blocks),
            index=sum((one / "index").stat().st_size for one in blocks),
            wal=sum_file_sizes(self.data / "wal"),
        )

    def backfill(self, text: Path, longest: str) -> None:
        """Convert an OpenMetrics file to blocks of at most `longest` (such as `54h`). Call before `start`."""
        self.data.mkdir(parents=True, exist_ok=True)
        subprocess.run(
            [
                *(str(self.programs / "promtool"), "tsdb", "create-blocks-from", f"--max-block-duration={longest}"),
                *("--quiet", "openmetrics", str(text), str(self.data)),
            ],
            check=True,
        )


def build_scrape_config(prometheus_urls: Sequence[str], families: Sequence[str]) -> str:
    """Return the configuration that scrapes per-queue metric families from the given nodes."""
    targets = ", ".join(f'"{url.removeprefix("http://").split("/")[0]}"' for url in prometheus_urls)
    wanted = ", ".join(families)
    return (
        "scrape_configs:\n  - job_name: rabbitmq\n    metrics_path: /metrics/detailed\n"
        f"    params: {{family: [{wanted}]}}\n    static_configs: [{{targets: [{targets}]}}]\n"
    )


def sum_file_sizes(path: Path) -> int:
    if path.is_file():
        return path.stat().st_size
    return sum(one.stat().st_size for one in path.rglob("*") if one.is_file())
