"""Runs a release, and records the scenarios that it lacks: `python -m tests.releases.scenarios.record COMMIT…`."""

from __future__ import annotations

import argparse
import os
from pathlib import Path
from tempfile import TemporaryDirectory, mkdtemp

from tests.releases.catalog import RELEASES
from tests.releases.scenarios.program import ENVIRONMENT, connect_program
from tests.releases.scenarios.results import append_recording, read_recording
from tests.releases.scenarios.runner import create_vhosts, list_supported_scenarios, run_scenarios
from tests.releases.source import extract_source
from tests.support.rabbitmq import brokers
from tests.support.rabbitmq.versions import parse_version
from tests.support.warren.dashboard_server import start_dashboard


def main() -> None:
    parser = argparse.ArgumentParser(description="Record the results that releases give in the scenarios.")
    parser.add_argument("releases", nargs="+", choices=RELEASES)
    releases = parser.parse_args().releases
    folder = Path(mkdtemp(prefix="warren-run-"))
    (folder / "pid").write_text(str(os.getpid()))
    os.environ[brokers.RUN_DIR] = str(folder)
    try:
        broker = brokers.get_test_broker(max(brokers.list_broker_versions(), key=parse_version))
        for release in releases:
            record_scenarios(release, broker)
    finally:
        brokers.stop_session_brokers(folder)


def record_scenarios(release: str, broker: brokers.TestBroker) -> None:
    recorded = read_recording(release)
    missing = [scenario for scenario in list_supported_scenarios(release) if scenario not in recorded]
    if not missing:
        return
    with TemporaryDirectory() as data_dir, create_vhosts(broker, missing) as vhosts:
        server = start_dashboard(Path(data_dir), environment=ENVIRONMENT, root=extract_source(release))
        try:
            runs = run_scenarios(connect_program(server, broker), vhosts)
        finally:
            server.stop()
    for scenario, run in runs.items():
        if not run.exception():
            append_recording(release, scenario, run.result())
    if errors := [error for run in runs.values() if (error := run.exception())]:
        raise BaseExceptionGroup(f"Some scenarios failed on {release}.", errors)


if __name__ == "__main__":
    main()
