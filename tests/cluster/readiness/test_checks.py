"""The upgrade path, and the checks that need a cluster or a client that the tests can't start."""

from typing import Any

from brokers.cluster.readiness.checks import find_affected_objects
from brokers.cluster.readiness.inventory import Connection, Inventory
from brokers.cluster.readiness.releases import (
    BY_NAME,
    SERIES,
    find_upgrade_path,
    is_out_of_support,
    list_newer_release_series,
)
from brokers.cluster.readiness.steps import list_manual_checks, plan_upgrade_steps
from brokers.rabbitmq.management.structs import Exchange, FeatureFlag, Node, Policy, Queue
from dashboard.core.config.data_folder import BASE_DIR


def find(version: str, target: str = "4.3", **objects: Any) -> dict[str, list[str]]:
    found = find_affected_objects(Inventory(version=version, **objects), BY_NAME[target].release)
    return {change.key: [one.name for one in affected] for change, affected in found.items()}


def test_upgrade_path_skips_versions_only_if_allowed():
    def path(current: str, target: str) -> list[str]:
        return [series.name for series in find_upgrade_path(BY_NAME[current].release, BY_NAME[target])]

    assert path("3.10", "4.3") == ["3.11", "3.12", "3.13", "4.2", "4.3"]
    assert path("3.13", "4.1") == ["4.1"]
    assert path("4.0", "4.3") == ["4.2", "4.3"]
    assert all(
        path(one.name, new.name)[-1] == new.name for one in SERIES for new in list_newer_release_series(one.release)
    )
    assert "khepri_db" in plan_upgrade_steps((3, 13), BY_NAME["4.3"])[1].detail
    assert "khepri_db" not in plan_upgrade_steps((3, 13), BY_NAME["4.2"])[1].detail


def test_newest_rabbitmq_release_is_always_supported():
    assert [is_out_of_support(release) for release in ((3, 8), (4, 2, 5), (4, 3), (5, 0), ())] == [1, 1, 0, 0, 0]


def test_support_dates_match_the_manual():
    manual = (BASE_DIR / "docs/reference/manage/upgrade-checks.md").read_text()
    for series in SERIES:
        assert f"| {series.erlang} | {series.community_support} | {series.commercial_support} |" in manual


def test_incompatible_khepri_setting_blocks_the_upgrade():
    def flags(state: str) -> list[FeatureFlag]:
        return [FeatureFlag(name="khepri_db", state=state, stability="stable")]

    assert find("3.13.7", "4.0", flags=flags("enabled")) == {"experimental_khepri": ["khepri_db"]}
    assert find("4.2.5", flags=flags("disabled")) == {"khepri_disabled": ["khepri_db"]}
    assert find("3.13.7", flags=flags("disabled")) == find("4.1.3", "4.2", flags=flags("disabled")) == {}
    assert find("4.2.5", flags=flags("enabled")) == {}


def test_exclusive_transient_queue_does_not_affect_the_upgrade():
    queues = [
        Queue(vhost="/", name=name, type="classic", durable=False, exclusive=name == "exclusive")
        for name in ("exclusive", "shared")
    ]
    assert find("4.2.5", queues=queues) == {"transient_queue": ["shared"]}


def test_only_stable_feature_flags_must_be_enabled():
    flags = [FeatureFlag(name=name, state="disabled", stability=name) for name in ("stable", "experimental")]
    assert find("4.0.5", "4.1", flags=flags) == {"feature_flag_disabled": ["stable"]}


def test_cluster_problems_that_affect_an_upgrade_are_reported():
    plugins = ["rabbitmq_management", "rabbitmq_delayed_message_exchange"]
    nodes = [
        Node(name="a", running=True, type="ram", rabbitmq_version="3.13.7", enabled_plugins=plugins),
        Node(name="b", running=True, type="disc", rabbitmq_version="4.0.5", disk_free_alarm=True),
    ]
    exchanges = [Exchange(vhost="/", name="later", type="x-delayed-message")]
    assert find("3.13.7", nodes=nodes, exchanges=exchanges) == {
        "mixed_versions": ["a"],
        "node_unhealthy": ["b"],
        "delayed_message_exchange": ["later", plugins[1]],
        "ram_node": ["a"],
        "two_nodes": ["a", "b"],
        "third_party_plugin": [plugins[1]],
    }
    assert set(find("3.13.7", "4.2", nodes=nodes)) == {"mixed_versions", "node_unhealthy", "third_party_plugin"}


def test_unused_mirroring_policy_is_reported():
    policies = [Policy(vhost="/", name="ha", definition={"ha-mode": "all"})]
    queues = [Queue(vhost="/", name="q", type="classic", durable=True, policy="ha")]
    assert find("4.0.5", policies=policies, queues=queues) == {"mirroring_policy": ["ha"]}
    assert find("3.12.14", "3.13", policies=policies, queues=queues) == {}


def test_no_delivery_limit_warning_if_an_operator_policy_sets_one():
    limits = [Policy(vhost="/", name="limit", definition={"delivery-limit": 50})]
    queues = [Queue(vhost="/", name=name, type="quorum", operator_policy=name) for name in ("limit", "none")]
    assert find("3.13.7", operator_policies=limits, queues=queues) == {
        "default_delivery_limit": ["none"],
        "nack_not_counted": ["limit"],
    }


def test_connections_are_grouped_by_client():
    connections = [Connection(name=f"c{n}", vhost="/", user="jms", protocol="AMQP 1-0") for n in range(3)]
    connections.append(Connection(name="unlimited", vhost="/", protocol="AMQP 0-9-1", frame_max=0))
    [[client]] = find_affected_objects(Inventory(version="4.0.5", connections=connections), (4, 3)).values()
    assert (client.name, client.detail) == ("jms", "AMQP 1.0, 3 connections")


def test_checks_for_disabled_plugins_are_omitted():
    def mentions_mqtt(*plugins: str) -> bool:
        inventory = Inventory(version="4.0.5", nodes=[Node(enabled_plugins=list(plugins))])
        return any("MQTT" in check.text for check in list_manual_checks(inventory, BY_NAME["4.1"]))

    assert mentions_mqtt("rabbitmq_mqtt")
    assert mentions_mqtt()
    assert not mentions_mqtt("rabbitmq_management")


def test_passive_declare_check_is_listed_until_the_patch_release_that_added_it():
    def is_listed(version: str, target: str) -> bool:
        return any("passive" in check.text for check in list_manual_checks(Inventory(version=version), BY_NAME[target]))

    assert is_listed("4.1.3", "4.2")
    assert is_listed("4.2.5", "4.3")
    assert not is_listed("4.2.6", "4.3")
    assert not is_listed("4.0.5", "4.1")


def test_operator_policy_is_matched_to_queues_by_its_pattern():
    queues = [Queue(vhost="/", name=name, type="quorum") for name in ("limited", "other")]
    policy = Policy(vhost="/", name="cap", pattern="^limited", apply_to="queues", definition={"delivery-limit": 5})
    assert find("3.10.25", queues=queues, operator_policies=[policy]) == {
        "default_delivery_limit": ["other"],
        "nack_not_counted": ["limited"],
    }


def test_quorum_queue_changes_apply_only_to_an_upgrade_to_4_3():
    queues = [Queue(vhost="/", name="q", type="quorum", arguments={"x-consumer-timeout": 60_000})]
    assert find("4.1.3", queues=queues) == {"consumer_timeout_cancels": ["q"], "nack_not_counted": ["q"]}
    assert find("4.1.3", "4.2", queues=queues) == {}
    assert any("strict" in check.text for check in list_manual_checks(Inventory(version="4.2.5"), BY_NAME["4.3"]))
