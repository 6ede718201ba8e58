"""A lasting gap between publishes and confirms is a problem, and messages in flight are not."""

import random

import msgspec
import pytest

from brokers.detection.detectors import confirms
from brokers.polling.models import PollState
from brokers.polling.responses.channels import Publisher, Publishers
from tests.problems.loss.support import ScriptedBroker

pytestmark = [pytest.mark.django_db, pytest.mark.gate]


@pytest.mark.parametrize(
    ("nacked", "expected"),
    [
        ([0] * 8, "........"),
        ([0, 1, 1, 1, 0, 0, 0, 0], "...xxxx."),
        ([0, 1, 1, 0, 1, 1, 0, 1], "....xxxx"),
        ([0.01] * 5 + [1] * 3, ".......x"),
    ],
)
def test_problem_follows_the_share_of_nacks(clock, nacked, expected):
    shop, rng = ScriptedBroker(clock, confirms.DETECTOR, step_s=30), random.Random(1)
    shop.declare("orders")
    published, confirmed, seen = 0, 0, ""
    for share in nacked:
        published += 3000
        confirmed += round(3000 * (1 - share))
        in_flight = rng.randint(1, 50)
        channel = Publisher("1", "1", "v", "web", in_flight, published=published + in_flight, confirmed=confirmed)
        PollState.objects.update(publishers=msgspec.json.encode(Publishers(clock.now_ms, behind=(channel,))))
        seen += "x" if shop.run(1).findings else "."
    assert seen == expected
