"""The scorecard against a running Warren."""

import subprocess
import sys

import pytest

from tests.apps.scorecard.application import ROOT
from tests.support.rabbitmq.versions import list_selected_versions

pytestmark = [pytest.mark.slow, pytest.mark.timeout(4800)]


def run_scorecard(*arguments):
    subprocess.run([sys.executable, "-m", "tests.apps.scorecard", *arguments], cwd=ROOT, check=True)


@pytest.mark.parametrize("version", list_selected_versions())
def test_default_settings(version):
    run_scorecard("healthy", "incidents", "cluster", "--version", version)


def test_cluster_behind_a_balancer():
    run_scorecard("routine", "failover", "replacement", "quiet")


def test_cluster_behind_a_balancer_without_prometheus():
    run_scorecard("routine", "failover", "replacement", "quiet", "--no-prometheus")


def test_production_profile():
    run_scorecard("production", "lifecycle")


def test_production_profile_with_listener():
    run_scorecard("production", "--listener")
