"""Runs the contract suite on RabbitMQ versions from conda-forge: `python -m tests.contract [VERSION ...]`.

The suite is the part of the regular tests that depends most on the broker's behavior. A version that can't be
installed is reported and doesn't fail the run.
"""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
import time
from pathlib import Path

from tests.support.downloads import UnavailableError
from tests.support.rabbitmq_versions import install_rabbitmq

ROOT = Path(__file__).resolve().parents[2]
SUITE = (
    # Connection test and permissions
    "tests/rabbitmq/test_connect_management_user.py",
    "tests/rabbitmq/test_permission_levels.py",
    # Polling
    "tests/rabbitmq/test_prometheus.py",
    "tests/collect/test_capabilities.py",
    "tests/collect/test_definitions.py",
    "tests/collect/test_streams.py",
    "tests/collect/test_tiers.py",
    # Changes and their undo
    "tests/operations/test_every_operation.py",
    # Routing, dead-lettering, peeks and replays
    "tests/rabbitmq/test_header_bindings.py",
    "tests/messages/test_message_round_trip.py",
    "tests/messages/test_peek_planning_real.py",
    "tests/replays/test_command.py",
    # These tests wait for a timeout, and don't depend on the version.
    "--deselect=tests/replays/test_command.py::test_fails_if",
    "--deselect=tests/replays/test_command.py::test_invalid_arguments",
)


def run_version(version: str) -> tuple[bool, str]:
    """Return whether the suite failed, and the version's line in the summary."""
    try:
        release = install_rabbitmq(version).release
    except UnavailableError as error:
        return False, f"RabbitMQ {version}: NOT TESTED. {error}"
    print(f"Contract suite on RabbitMQ {release}", flush=True)
    started = time.monotonic()
    command = [sys.executable, "-m", "pytest", "--quiet", "-m", f"version(number='{version}') and not slow", *SUITE]
    status = subprocess.run(
        command, cwd=ROOT, env=os.environ | {"WARREN_TEST_RABBITMQ": version}, check=False
    ).returncode
    return status != 0, f"RabbitMQ {release}: {'FAILED' if status else 'passed'} in {time.monotonic() - started:.0f} s"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("versions", nargs="*", default=("3.12", "3.13", "4.1", "4.2"), metavar="VERSION")
    results = [run_version(version) for version in parser.parse_args().versions]
    print("\n".join(line for _, line in results))
    return int(any(failed for failed, _ in results))


if __name__ == "__main__":
    sys.exit(main())
