"""A real Prometheus, for comparing original and converted rules."""

import json

import pytest

from benchmarks.support.prometheus import Prometheus
from tests.support.installs import debian
from tests.support.installs.downloads import UnavailableError, install_once, skip_unavailable


@pytest.fixture
def start_prometheus(tmp_path):
    """Return a function that starts Prometheus with one rule group, in `rules.yml`, and a list of scrape jobs."""
    try:
        programs = install_once("prometheus", lambda folder: debian.unpack("bookworm", "prometheus", folder))
    except UnavailableError as error:
        skip_unavailable(str(error))
    servers = []

    def start(group, jobs):
        (tmp_path / "rules.yml").write_text(json.dumps({"groups": [{"name": "all", **group}]}))
        config = f"rule_files: [rules.yml]\nscrape_configs: {json.dumps(jobs)}"
        servers.append(Prometheus(programs / "usr/bin", tmp_path, config))
        return servers[-1].start()

    yield start
    for server in servers:
        server.stop()
