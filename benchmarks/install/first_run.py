"""How long a new user waits for `make demo`, the first `prepare` and `make test`.

Each make target runs in a fresh copy of the last commit, with empty package caches. Install the system packages first.
"""

import argparse
import os
import signal
import subprocess
import sys
import time
from pathlib import Path
from tempfile import TemporaryDirectory

import requests

from benchmarks.support.baseline import unpack_revision
from tests.support.installs.checkouts import get_python, install_requirements
from tests.support.warren.dashboard_server import free_port


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--against", metavar="REVISION", help="also measure this git revision")
    parser.add_argument("--steps", nargs="+", choices=_STEPS, default=list(_STEPS))


def run(options: argparse.Namespace) -> None:
    for step in options.steps:
        seconds = {revision: _measure(step, revision) for revision in filter(None, ("HEAD", options.against))}
        *_, baseline = seconds.values()
        for revision, value in seconds.items():
            print(f"{step:<8} {revision:<10} {value:6.1f} s ({value / baseline:.2f}x)", flush=True)


def _measure(step: str, revision: str) -> float:
    with TemporaryDirectory(prefix="warren-first-run-") as folder:
        environment = {name: value for name, value in os.environ.items() if not name.startswith(("WARREN_", "MAKE"))}
        environment |= {"UV_CACHE_DIR": f"{folder}/uv", "PIP_CACHE_DIR": f"{folder}/pip"}
        return _STEPS[step](unpack_revision(revision, Path(folder, "warren")), environment)


def _time_prepare(root: Path, environment: dict[str, str]) -> float:
    install_requirements(root)
    # pip compiles an installed Warren.
    subprocess.run([get_python(root), "-m", "compileall", "-q", "brokers", "dashboard"], cwd=root, check=True)
    return _time_command([get_python(root), "manage.py", "prepare"], root, environment)


def _time_test(root: Path, environment: dict[str, str]) -> float:
    return _time_command(["make", "test"], root, environment)


def _time_command(command: list[str], root: Path, environment: dict[str, str]) -> float:
    started = time.monotonic()
    done = subprocess.run(command, cwd=root, env=environment, capture_output=True, text=True, check=False)
    if done.returncode:
        sys.exit(f"{' '.join(command)} failed:\n{done.stdout}{done.stderr}")
    return time.monotonic() - started


def _time_demo(root: Path, environment: dict[str, str]) -> float:
    """Return the time until the demo has printed its URL and served its first page."""
    port, started = free_port(), time.monotonic()
    url = f"http://127.0.0.1:{port}"
    options = {"cwd": root, "env": environment | {"WARREN_PORT": str(port)}, "start_new_session": True}
    with subprocess.Popen(["make", "demo"], stdout=subprocess.PIPE, text=True, **options) as demo:
        try:
            if not any(url in line for line in demo.stdout):
                sys.exit("make demo exited before it printed its URL.")
            requests.get(url, timeout=60).raise_for_status()
            return time.monotonic() - started
        finally:
            os.killpg(demo.pid, signal.SIGINT)
            demo.communicate()


_STEPS = {"prepare": _time_prepare, "demo": _time_demo, "test": _time_test}
