"""The settings of the production profile: one node, configured like Amazon MQ's smallest cluster (mq.m7g.medium).

Comments name the source pages, which are under https://docs.aws.amazon.com/amazon-mq/latest/developer-guide/.
To start such a node, use `run_production_broker` or the `production_broker` fixture from `own_broker`.
"""

from collections.abc import Mapping
from typing import Any

CONFIG = {
    # RabbitMQ raises its memory alarm at 60% of this value.
    "total_memory_available_override_value": "1GB",
    # rabbitmq-4.html. The delivery limit stays at RabbitMQ's default of 20.
    "default_queue_type": "quorum",
    # rabbitmq-resource-limits-configuration.html has the values, and configure-resource-limits.html the keys.
    "connection_max": 100,
    "channel_max_per_node": 300,
    "consumer_max_per_channel": 10,
    "cluster_queue_limit": 100,
    "cluster_exchange_limit": 100,
    "vhost_max": 10,
    "runtime_parameters.limits.shovel": 10,
    "max_message_size": 524_288,
    # configurable-values.html
    "management.restrictions.operator_policy_changes.disabled": "true",
    # rabbitmq-defaults-applying-policies.html
    "default_policies.operator.default_operator_policy_AWS_managed.vhost_pattern": ".*",
    "default_policies.operator.default_operator_policy_AWS_managed.queue_pattern": ".*",
    "default_policies.operator.default_operator_policy_AWS_managed.apply_to": "classic_queues",
    "default_policies.operator.default_operator_policy_AWS_managed.classic_queues.queue_version": 2,
}

# rabbitmq-defaults.html has the names, keys and priority. It doesn't say which policy has which key, but quorum queues
# ignore a policy with queue-mode. Amazon MQ creates the policies in `/`, and recommends them for other vhosts.
LENGTH_LIMIT = {"max-length": 500_000, "overflow": "reject-publish"}
POLICIES = {
    "AWS-DEFAULT-POLICY-CLUSTER": {
        "pattern": ".*",
        "priority": 1,
        "apply-to": "classic_queues",
        "definition": LENGTH_LIMIT | {"queue-mode": "lazy"},
    },
    "AWS-DEFAULT-QUORUM-QUEUES-POLICY-CLUSTER-MULTI-AZ": {
        "pattern": ".*",
        "priority": 1,
        "apply-to": "quorum_queues",
        "definition": LENGTH_LIMIT,
    },
}

# rabbitmq-basic-elements-plugins.html lists neither the event exchange nor the stream plugin.
_PLUGINS = ("rabbitmq_consistent_hash_exchange", "rabbitmq_federation_management", "rabbitmq_shovel_management")
_STREAM_PLUGINS = ("rabbitmq_stream", "rabbitmq_stream_management")

# The values of WARREN_TEST_PROFILE, and whether each has the Prometheus plugin.
VARIANTS = {"production": True, "production-without-prometheus": False}


def build_node_options(*, prometheus: bool, config: Mapping[str, object]) -> dict[str, Any]:
    """Return the arguments for `start_node`. `config` overrides rabbitmq.conf settings, and None removes one."""
    settings = {"cluster_name": "warren-test-production", **CONFIG, **config}
    return {
        "config": "\n".join(f"{key} = {value}" for key, value in settings.items() if value is not None),
        "plugins": _PLUGINS,
        "without_plugins": _STREAM_PLUGINS if prometheus else (*_STREAM_PLUGINS, "rabbitmq_prometheus"),
    }
