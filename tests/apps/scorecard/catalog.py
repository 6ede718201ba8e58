"""All workloads, by name."""

from tests.apps.scorecard.healthy import HEALTHY
from tests.apps.scorecard.incidents import INCIDENTS

WORKLOADS = {workload.name: workload for workload in (*HEALTHY, *INCIDENTS)}
