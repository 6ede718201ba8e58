"""The stages of the CI gate, the release check and the soak tests. Every test is in at least one of them."""

import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

from tests.support.rabbitmq.versions import VERSIONS

ROOT = Path(__file__).resolve().parents[2]
OLDEST, *MIDDLE, NEWEST = VERSIONS


@dataclass(frozen=True)
class Stage:
    """A command, and the RabbitMQ versions that it runs on. The files of a stage share its brokers and its Warren.

    `owned_paths` are the files and folders whose slow tests it runs, except for what another stage owns inside them.
    """

    name: str
    description: str
    command: tuple[str, ...]
    versions: tuple[str, ...] = ()
    environment: Mapping[str, str] = field(default_factory=dict)
    runs_alone: bool = False
    has_tests: bool = True
    owned_paths: tuple[str, ...] = ()


def _pytest(*paths: str, markers: str = "", options: Sequence[str] = ()) -> tuple[str, ...]:
    """Return a pytest command. The paths are relative to tests/."""
    common = ("--quiet", "--durations=10", "-m", markers)
    return (sys.executable, "-m", "pytest", *common, *options, *(f"tests/{path}" for path in paths))


# Quick tests that don't depend on the version run again, on a broker with more plugins and default statistics.
_SLOW = "(slow or (any_broker and not gate)) and not soak"
# The oldest version's copy of a test that runs on each version.
_OLDEST_COPY = f'version(number="{OLDEST}")'
_SLOW_ONCE = f"({_SLOW}) and not {_OLDEST_COPY}"


def _slow_tests(
    name: str,
    description: str,
    paths: str,
    *options: str,
    markers: str = _SLOW,
    versions: tuple[str, ...] = (OLDEST, NEWEST),
    **environment: str,
) -> Stage:
    """Return a stage that owns these paths. The names in `environment` omit `WARREN_TEST_`."""
    return Stage(
        name,
        description,
        _pytest(*paths.split(), markers=markers, options=options),
        versions,
        {f"WARREN_TEST_{key}": value for key, value in {"ALL_EXAMPLES": "1", **environment}.items()},
        owned_paths=tuple(paths.split()),
    )


def _find_promise_files() -> list[str]:
    """Return the files with a `promise` test. Collecting only those is much faster than collecting all."""
    tests = ROOT / "tests"
    return sorted(
        str(file.relative_to(tests)) for file in tests.rglob("test_*browser.py") if "mark.promise" in file.read_text()
    )


_GATE = (
    Stage(
        "quick",
        "make test: the quick linters and tests",
        ("make", "--no-print-directory", "test", "PYTEST_ARGS="),
        (OLDEST,),
        runs_alone=True,
    ),
    Stage(
        "newest",
        "The tests marked `gate`, and the quick tests that depend on the version",
        _pytest(markers="(gate or version) and not slow", options=["-n3"]),
        (NEWEST,),
        runs_alone=True,
    ),
    Stage("types", "mypy", ("make", "--no-print-directory", "lint-types"), has_tests=False),
    Stage(
        "base-path",
        "The four main jobs in a browser, on the production profile, under a path behind nginx",
        _pytest(*_find_promise_files(), markers="promise"),
        (NEWEST,),
        {"WARREN_TEST_BASE_PATH": "/warren", "WARREN_TEST_PROFILE": "production"},
    ),
    Stage(
        "replay-kill",
        "A replay whose worker is killed",
        _pytest(f"soak/test_replay_kills.py::test_killed_replays_lose_no_messages[{OLDEST}-seed9]"),
        (OLDEST,),
    ),
    Stage(
        "conservation",
        "Five generated replay histories, one with a broker kill",
        (*_pytest("soak/test_conservation.py"), "-k", "seeds"),
        (OLDEST,),
    ),
    Stage(
        "default-replay",
        "Eight generated applications, replayed with no options",
        _pytest("soak/default_replay/test_default_replay.py"),
        (NEWEST,),
    ),
    Stage(
        "no-harm",
        "Two generated workloads, with and without Warren's reads",
        _pytest("soak/no_harm/test_no_harm.py"),
        (NEWEST,),
    ),
    Stage(
        "upgrade",
        "An upgrade from the latest release, and its scenarios",
        _pytest(
            "releases/test_upgrade.py::test_upgrade_keeps_data_and_credentials[7025d514-sqlite]",
            "releases/test_scenarios.py",
        ),
        (NEWEST,),
    ),
    Stage("sections", "Every section in a browser", _pytest("shell/test_sections_browser.py"), (NEWEST,)),
)

# The tests that depend most on the broker's behavior.
_CONTRACT = (
    # Connection test and permissions
    "brokers/rabbitmq/test_connect_management_user.py",
    "brokers/rabbitmq/test_permission_levels.py",
    # Polling
    "brokers/rabbitmq/test_prometheus.py",
    "brokers/polling/test_capabilities.py",
    "brokers/polling/test_definitions.py",
    "brokers/polling/test_streams.py",
    "brokers/polling/test_tiers.py",
    # Changes and their undo
    "operations/test_every_operation.py",
    # Routing, dead-lettering, peeks and replays
    "brokers/rabbitmq/test_header_bindings.py",
    "brokers/rabbitmq/test_policy_contract.py",
    "brokers/messages/test_message_round_trip.py",
    "brokers/messages/test_peek_planning_real.py",
    "messages/replays/test_command.py",
    "messages/replays/test_undo_restores.py",
    "messages/tap/test_deploys.py",
    "messages/tap/test_firehose.py",
    "messages/tap/test_session.py",
    # Permission answers
    "access/test_decision.py",
    "soak/test_access_oracle.py",
    # What a read costs, automatic scans and collecting
    "brokers/messages/test_requeue_contract.py",
    "messages/auto_scans/test_collecting.py",
    "messages/auto_scans/test_safety.py",
    "messages/scans/test_default_quorum_queues.py",
    "soak/test_auto_scan_kills.py",
)
# 4.0 introduced the default delivery limit, and counts a requeue against it.
_ALSO_ON_4_0 = (
    *("brokers/messages", "common/confirmations", "soak/no_harm"),
    *("messages/pages", "messages/reading", "messages/replays", "messages/scans"),
)


def _middle_version(version: str) -> Stage:
    paths = (*_CONTRACT, *(_ALSO_ON_4_0 if version == "4.0" else ()))
    command = _pytest(*paths, markers="version or (any_broker and not slow)")
    description = "Connecting, polling, changes, permissions, reads and replays"
    return Stage(f"rabbitmq-{version}", description, command, (version,), {"WARREN_TEST_SEEDS": "0-7"})


# Prints the totals and measurements of passed tests into the log.
_PRINT = "--capture=no"
_CONSERVATION = "soak/test_conservation.py"
# The alert's `promise` test creates its rule with the API, so another test covers the threshold dialog.
_MAIN_JOBS = _pytest(
    *_find_promise_files(),
    "alerts/pages/test_rule_dialog_browser.py::test_threshold_reaches_a_new_channel_in_five_clicks",
    options=["-k", "promise or test_threshold_reaches"],
)
# Long stages come first, and those that mostly wait alternate with those that keep a core busy.
_RELEASE = (
    _middle_version("4.0"),
    _slow_tests("no-harm", "Workloads with and without Warren", "soak/no_harm", versions=(NEWEST,), SEEDS="0-23"),
    _slow_tests("default-replay", "Replays with no options", "soak/default_replay", _PRINT, SOAK="full"),
    Stage(
        "all-examples",
        "The quick tests, property tests with all examples, and the gate's broker tests",
        _pytest(markers="not slow and (not gate or hypothesis or version)"),
        (OLDEST,),
        {"WARREN_TEST_ALL_EXAMPLES": "1"},
    ),
    _slow_tests("messages", "Peeks and replays while brokers fail", "brokers/messages"),
    _slow_tests("tap", "The live tap", "messages/tap"),
    _slow_tests("replays", "Replay jobs and their dialogs", "messages/replays"),
    _slow_tests("upgrades", "Upgrades from every release", "releases"),
    _slow_tests("install", "Packages, processes and databases", "install"),
    _slow_tests("pages", "All tests that no other stage has", "."),
    _slow_tests("dead-letters", "Message pages and confirmations", "common/confirmations messages"),
    _slow_tests("scans", "Scans and collecting", "messages/auto_scans messages/scans soak/test_auto_scan_kills.py"),
    _slow_tests("polling", "Polling and metrics", "brokers", markers=_SLOW_ONCE),
    _slow_tests("problems", "Detection and notifications", "problems", markers=_SLOW_ONCE),
    _slow_tests(
        "access",
        "Permissions, sign-in and the audit log",
        "access accounts audit_log brokers/rabbitmq/test_permission_levels.py soak/test_access_oracle.py",
    ),
    _slow_tests("faults", "Killed processes and generated input", "soak"),
    _slow_tests("recordings", "The scorecard's recordings", "apps/scorecard", _PRINT, versions=()),
    _slow_tests(
        "losses", "Losses beside real Symfony and Taskiq", "apps/scorecard/test_losses.py", _PRINT, versions=(NEWEST,)
    ),
    _slow_tests(
        "storage",
        "Collecting and undo lose no message",
        _CONSERVATION,
        _PRINT,
        "-k",
        f"test_collecting and (sqlite or {NEWEST})",
    ),
    Stage(
        "amqp10",
        "The kill and conservation tests over AMQP 1.0",
        _pytest(
            _CONSERVATION,
            "soak/test_replay_kills.py",
            "brokers/messages/test_rolling_restart.py",
        ),
        (NEWEST,),
        {"PYTHONPATH": str(ROOT / "tests/support/forced_amqp10")},
    ),
    _slow_tests("navigation", "Navigation, live pages and the API", "core overview shell", markers=_SLOW_ONCE),
    _slow_tests(
        "permissions",
        "Suggested permissions with real applications",
        "apps/permissions",
        _PRINT,
        versions=(OLDEST, "4.2", NEWEST),
    ),
    _slow_tests("backups", "Backup and restore", "install/backup"),
    _slow_tests("conservation", "Replays lose no message", _CONSERVATION, _PRINT, "-k", "test_replays", SOAK="full"),
    _slow_tests("operations", "Changes to a broker, and cluster pages", "cluster operations topology"),
    _slow_tests("apps", "Replays to real applications", "apps"),
    _slow_tests("charts", "Charts and queue pages", "charts queues", markers=_SLOW_ONCE),
    _slow_tests("tools", "RabbitMQ's tools, and Keycloak", "tools", _PRINT, versions=(NEWEST,), PROFILE="production"),
    _slow_tests("tour", "The demo in containers", "tour"),
    _slow_tests(
        f"no-harm-{OLDEST}", "Workloads with and without Warren", "soak/no_harm", versions=(OLDEST,), SEEDS="0-7"
    ),
    _slow_tests("memory", "Reads on a small node", "soak/test_broker_memory.py", versions=(NEWEST,)),
    *(_middle_version(version) for version in reversed(MIDDLE) if version != "4.0"),
    *(
        Stage(
            f"aged-{database}",
            "The query plans of every page and task after 400 days",
            (sys.executable, "-m", "benchmarks", "aged", "--steps", "plans", "--databases", database),
            has_tests=False,
        )
        for database in ("postgresql", "sqlite")
    ),
    Stage(
        "without-prometheus",
        "The four main jobs in Chromium, with axe, on the production profile without Prometheus",
        _pytest(*_find_promise_files(), markers="promise"),
        (NEWEST,),
        {"WARREN_TEST_PROFILE": "production-without-prometheus", "WARREN_TEST_AXE": "1"},
    ),
    Stage(
        "firefox",
        "The four main jobs in Firefox, with axe on each of their pages",
        (sys.executable, "-m", "tests.checks.firefox", *_MAIN_JOBS),
        (NEWEST,),
        {"WARREN_TEST_AXE": "1"},
    ),
)


def _live_scorecard(name: str, description: str, selection: str, version: str = NEWEST) -> Stage:
    path = "apps/scorecard/test_live.py"
    return _slow_tests(f"scorecard-{name}", description, path, _PRINT, "-k", selection, versions=(version,))


# These compare Warren with real time, which other stages would distort.
_ON_QUIET_MACHINE = (
    *(_live_scorecard(one, "The live scorecard", "default", one) for one in (OLDEST, NEWEST)),
    _live_scorecard("production", "The live scorecard on the production profile", "not default and not balancer"),
    _live_scorecard("cluster", "The live scorecard behind a load balancer", "balancer and not without"),
    _live_scorecard("cluster-api", "The same without Prometheus", "balancer and without"),
    _slow_tests("slowdowns", "Why queues fall behind", "apps/slowdowns/test_live.py", _PRINT, versions=(NEWEST,)),
    _slow_tests("overload", "The demo on a busy machine", "soak/test_busy_machine.py", versions=(OLDEST,)),
)
_SOAK = (
    _slow_tests("open-problems", "Upgrades during incidents", "releases/test_open_problems.py", versions=(NEWEST,)),
    _slow_tests(
        "open-dashboard", "A dashboard that stays open", "soak/test_open_dashboard.py", _PRINT, versions=(NEWEST,)
    ),
    _slow_tests("unattended", "Warren without an operator", "soak/test_unattended.py", _PRINT, versions=(NEWEST,)),
    _slow_tests(
        "hung-processes", "Restarts of hung processes", "install/supervisor/test_hung_processes.py", versions=(NEWEST,)
    ),
    _slow_tests(
        "healthy-traffic",
        "No false alarms",
        "soak/test_healthy_hour.py soak/test_other_protocols.py "
        "messages/auto_scans/test_health.py messages/tap/test_no_findings.py",
    ),
    _slow_tests(
        "detection",
        "Alert timing, loss and consumer states",
        "alerts/prometheus_rules/test_same_timing.py problems/loss/test_real_broker.py soak/test_consumer_states.py",
    ),
    _slow_tests(
        "alerts",
        "Rules on real brokers",
        "alerts/prometheus_rules/test_real_prometheus.py alerts/test_built_in_rules.py alerts/test_real_thresholds.py",
    ),
    _slow_tests(
        "diagnoses",
        "Limits, client faults and the flow probe",
        "problems/limits/test_real_brokers.py problems/test_clients.py soak/test_probe_faults.py",
    ),
    _slow_tests(
        "totals",
        "Counters and their sources",
        "brokers/polling/test_same_names.py overview/test_publishers_real.py soak/test_sums.py",
    ),
    _slow_tests(
        "services",
        "Failing services, many brokers and expiring tokens",
        "soak/test_infrastructure.py soak/test_many_brokers.py soak/test_oauth_tokens.py",
    ),
    _slow_tests("lag", "Consumer lag", "soak/test_lag_truth.py", versions=(OLDEST, "4.0", NEWEST)),
    # The release check runs these tests with fewer seeds, variants or versions.
    _slow_tests(
        "no-harm", "Workloads with and without Warren", "soak/no_harm", versions=(OLDEST, "4.0", NEWEST), SOAK="full"
    ),
    Stage(
        "repetitions",
        "200 automatic scans on each version, and more backup histories",
        _pytest("soak/test_auto_scan_kills.py", "install/backup/test_any_order.py"),
        VERSIONS,
        {"WARREN_TEST_SOAK": "full"},
    ),
    Stage("variants", "The tests marked `soak`", _pytest(markers="soak"), (NEWEST,)),
    _slow_tests(
        "oldest",
        "What the release check runs only on the newest version",
        "brokers charts core overview problems queues shell",
        markers=f"slow and {_OLDEST_COPY}",
    ),
    _slow_tests(f"memory-{OLDEST}", "Reads on a small node", "soak/test_broker_memory.py", versions=(OLDEST,)),
    *(replace(stage, runs_alone=True) for stage in _ON_QUIET_MACHINE),
)


def _exclude_paths_of_others(stage: Stage) -> Stage:
    others = {path for other in (*_RELEASE, *_SOAK) for path in other.owned_paths} - set(stage.owned_paths)
    inside = [path for path in sorted(others) if any(Path(path).is_relative_to(own) for own in stage.owned_paths)]
    return replace(stage, command=(*stage.command, *(f"--ignore=tests/{path}" for path in inside)))


SUITES = {
    "gate": _GATE,
    "release": tuple(map(_exclude_paths_of_others, _RELEASE)),
    "soak": tuple(map(_exclude_paths_of_others, _SOAK)),
}
