"""Losses that share their evidence, beside the real Symfony and Taskiq, against a running Warren."""

import pytest

from tests.apps.scorecard.test_live import run_scorecard

pytestmark = [pytest.mark.slow, pytest.mark.timeout(2400)]


def test_each_loss_notifies_once_and_nothing_else_is_called_lost():
    run_scorecard("accounting")
