"""Confirms and collects queues in the test's own process."""

import pytest

from brokers.jobs.models import Job
from brokers.messages.follow.collecting import job
from brokers.messages.follow.collecting.schedule import start_collecting
from brokers.messages.followed.models import CollectedQueue, FollowMode
from brokers.registry.models import Broker
from brokers.registry.selection import NameSelection
from dashboard.accounts.audit import get_startup_actor
from dashboard.messages.actions.auto_scans import load_rule, save_rule
from tests.support.messages.dead_letters import run_job_inline


def confirm_collecting(
    broker: Broker, vhost: str, *queues: str, allow_policy: bool = True, accepts: bool = False
) -> None:
    rule = load_rule(broker, vhost, NameSelection())
    rule.mode = FollowMode.COLLECT
    keys = [(vhost, queue) for queue in queues]
    save_rule(get_startup_actor(), rule, keys, allow_policy=allow_policy, accepted=keys if accepts else ())


def collect_now(broker: Broker) -> Job | None:
    """Collect all confirmed queues until each is empty or stopped."""
    CollectedQueue.objects.update(attempted_ms=0, needed_until_ms=0)
    start_collecting(broker.pk)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(job, "LINGER_S", 0)
        queued = Job.objects.filter(kind="collect", broker=broker).first()
        return queued and run_job_inline(queued)
