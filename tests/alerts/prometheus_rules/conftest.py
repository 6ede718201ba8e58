"""A real Prometheus, for comparing original and converted rules."""

import json

import pytest

from benchmarks.support.prometheus import Prometheus
from tests.support.installs import debian
from tests.support.installs.downloads import UnavailableError, install_once, skip_unavailable


@pytest.fixture
def prometheus_programs():
    try:
        return install_once("prometheus", lambda folder: debian.unpack("bookworm", "prometheus", folder)) / "usr/bin"
    except UnavailableError as error:
        skip_unavailable(str(error))


@pytest.fixture
def start_prometheus(prometheus_programs, tmp_path):
    """Return a function that starts Prometheus with one rule group, in `rules.yml`, and a list of scrape jobs."""
    servers = []

    def start(group, jobs):
        (tmp_path / "rules.yml").write_text(json.dumps({"groups": [{"name": "all", **group}]}))
        config = f"rule_files: [rules.yml]\nscrape_configs: {json.dumps(jobs)}"
        servers.append(Prometheus(prometheus_programs, tmp_path, config))
        return servers[-1].start()

    yield start
    for server in servers:
        server.stop()
