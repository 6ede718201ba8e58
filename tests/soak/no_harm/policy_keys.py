"""Finds the policy keys that a broker accepts, without using Warren's table."""

import re
from pathlib import Path

from tests.support.rabbitmq.brokers import TestBroker
from tests.support.rabbitmq.node import evaluate_on_node

Definition = dict[str, object]
DAY_MS = 86_400_000
_PARKING = {"dead-letter-exchange": "parking"}
_MIRRORED = {"ha-mode": "all"}
# Each sample starts with its key, followed by the keys that it requires. Any other key gets a large number.
_SAMPLES = (
    _PARKING,
    _MIRRORED,
    {"alternate-exchange": "unrouted"},
    {"dead-letter-routing-key": "parked", **_PARKING},
    {"dead-letter-strategy": "at-least-once", "overflow": "reject-publish", **_PARKING},
    {"delayed-retry-max": 100},
    {"delayed-retry-min": 50},
    {"delayed-retry-type": "all", "delayed-retry-min": 50, "delayed-retry-max": 100},
    {"delivery-limit": 1},
    {"federation-upstream": "none"},
    {"federation-upstream-pattern": "none"},
    {"federation-upstream-set": "all"},
    {"ha-params": 1, "ha-mode": "exactly"},
    {"ha-promote-on-failure": "always", **_MIRRORED},
    {"ha-promote-on-shutdown": "always", **_MIRRORED},
    {"ha-sync-batch-size": 100, **_MIRRORED},
    {"ha-sync-mode": "automatic", **_MIRRORED},
    {"initial-cluster-size": 1},
    {"max-age": "1D"},
    {"overflow": "reject-publish"},
    {"queue-leader-locator": "balanced"},
    {"queue-master-locator": "min-masters"},
    {"queue-mode": "lazy"},
    {"queue-version": 2},
    {"stream-filter-size-bytes": 32},
    {"target-group-size": 1},
)


def fetch_policy_samples(broker: TestBroker, folder: Path) -> list[Definition]:
    """Return a definition for each key in the node's registry. Raises AssertionError if the node rejects one."""
    keys = evaluate_on_node(folder, broker.version, "[K || {K, _} <- rabbit_registry:lookup_all(policy_validator)].")
    known = {next(iter(sample)): sample for sample in _SAMPLES}
    samples = [known.get(key, {key: DAY_MS}) for key in sorted(re.findall(r"[\w-]+", keys))]
    for sample in samples:
        broker.api("PUT", "policies/%2F/sample", {"pattern": "^sample$", "definition": sample})
    broker.api("DELETE", "policies/%2F/sample")
    return samples
