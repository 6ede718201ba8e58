"""The whole scorecard against a running Warren, on each version in WARREN_TEST_RABBITMQ."""

import subprocess
import sys

import pytest

from tests.apps.scorecard.application import ROOT
from tests.support.rabbitmq_versions import list_selected_versions

pytestmark = [pytest.mark.slow, pytest.mark.timeout(2400)]


@pytest.mark.parametrize("version", list_selected_versions())
def test_no_miss_or_false_alarm(version):
    subprocess.run([sys.executable, "-m", "tests.apps.scorecard", "--version", version], cwd=ROOT, check=True)
