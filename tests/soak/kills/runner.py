"""Runs consecutive rounds on one broker and one Warren."""

import time
import traceback
from dataclasses import dataclass, field
from pathlib import Path

from tests.soak.kills.plan import make_plan
from tests.soak.kills.report import Result, save_failed_round
from tests.soak.kills.round import Round
from tests.soak.kills.warren import Warren
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.rabbitmq.own_broker import OwnBroker


@dataclass
class RoundRunner:
    node: OwnBroker
    broker: TestBroker
    warren: Warren
    data_dir: Path
    results: list[Result] = field(default_factory=list)

    def run(self, seed: int, failure_dir: Path) -> Result:
        """Run a round, save its data if it fails, and leave the broker and Warren running for the next one."""
        one = Round(make_plan(seed), self.node, self.broker, self.warren)
        began, verdict, error = time.monotonic(), None, ""
        try:
            verdict = one.run()
        except Exception:  # noqa: BLE001 - the result fails the test, with this traceback
            error = traceback.format_exc()
        result = Result(self.broker.version, one.plan, verdict, one.stuck, one.moments, error, time.monotonic() - began)
        self.results.append(result)
        if not result.right:
            save_failed_round(failure_dir, one, result, self.warren, self.data_dir)
        if error:
            self.node.kill()
            one.broker = self.node.start()
            self.warren.start()
        self.broker = one.broker
        one.clean()
        return result
