"""All workloads, by name."""

from tests.apps.scorecard.healthy import HEALTHY
from tests.apps.scorecard.incidents import INCIDENTS

WORKLOADS = {workload.name: workload for workload in (*HEALTHY, *INCIDENTS)}
# By version: incidents that must reach their owner in time, but whose cause the broker doesn't report. They still fail
# on the scorecard. RabbitMQ 3.10 hides its consumer_timeout setting, so a single timeout looks like a crash.
UNKNOWN_CAUSES = {"3.10": {"consumer-timeout"}}
