"""The stages of the CI gate and of the release check. Every test is in at least one of them."""

from __future__ import annotations

import sys
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path

from tests.support.rabbitmq.versions import VERSIONS

ROOT = Path(__file__).resolve().parents[2]
OLDEST, NEWEST = VERSIONS[0], VERSIONS[-1]


@dataclass(frozen=True)
class Stage:
    """A command, and the RabbitMQ versions that it runs on. Adjacent `concurrent` stages share the machine."""

    name: str
    description: str
    command: tuple[str, ...]
    versions: tuple[str, ...] = ()
    environment: Mapping[str, str] = field(default_factory=dict)
    concurrent: bool = False
    has_tests: bool = True


def _pytest(*paths: str, markers: str = "", workers: int = 3) -> tuple[str, ...]:
    """Return a pytest command. The paths are relative to tests/."""
    options = ("--quiet", "--durations=10", "-n", str(workers), "-m", markers)
    return (sys.executable, "-m", "pytest", *options, *(f"tests/{path}" for path in paths))


def _find_promise_files() -> list[str]:
    """Return the files with a `promise` test. Collecting only those is much faster than collecting all."""
    tests = ROOT / "tests"
    return sorted(
        str(file.relative_to(tests)) for file in tests.rglob("test_*browser.py") if "mark.promise" in file.read_text()
    )


_SEQUENTIAL = (
    Stage(
        "quick",
        "make test: the quick linters and tests",
        ("make", "--no-print-directory", "test", "PYTEST_ARGS="),
        (OLDEST,),
    ),
    Stage(
        "newest",
        "The tests marked `gate`, and the quick tests that depend on the version",
        _pytest(markers="(gate or version) and not slow"),
        (NEWEST,),
    ),
)
# Each of these stages leaves at least one core idle.
_CONCURRENT = (
    Stage("types", "mypy", ("make", "--no-print-directory", "lint-types"), has_tests=False),
    Stage(
        "base-path",
        "The four main jobs in a browser, on the production profile, under a path behind nginx",
        _pytest(*_find_promise_files(), markers="promise", workers=0),
        (NEWEST,),
        {"WARREN_TEST_BASE_PATH": "/warren", "WARREN_TEST_PROFILE": "production"},
    ),
    Stage(
        "replay-kill",
        "A replay whose worker is killed",
        _pytest(f"soak/test_replay_kills.py::test_killed_replays_lose_no_messages[{OLDEST}-seed9]", workers=0),
        (OLDEST,),
    ),
    Stage(
        "conservation",
        "Five generated replay histories, one with a broker kill",
        (*_pytest("soak/test_conservation.py", workers=0), "-k", "seeds"),
        (OLDEST,),
    ),
    Stage(
        "no-harm",
        "Two generated workloads, with and without Warren's reads",
        _pytest("soak/no_harm/test_no_harm.py", workers=0),
        (NEWEST,),
    ),
    Stage(
        "upgrade",
        "An upgrade from the latest release, and every release's scenarios",
        _pytest(
            "releases/test_upgrade.py::test_upgrade_keeps_data_and_credentials[75d8a28b-sqlite]",
            "releases/test_scenarios.py",
            workers=0,
        ),
        (NEWEST,),
    ),
    Stage("sections", "Every section in a browser", _pytest("shell/test_sections_browser.py", workers=0), (NEWEST,)),
)
GATE = (*_SEQUENTIAL, *(replace(stage, concurrent=True) for stage in _CONCURRENT))

# The folders of each stage, without the subfolders that another stage lists. The stage `pages` runs all other folders,
# so a new folder can't be missed.
FOLDERS = {
    "messages": "brokers/rabbitmq/libraries brokers/messages messages/auto_scans messages/scans",
    "tap": "messages/tap",
    "apps": "apps",
    "replays": "brokers/jobs common/confirmations messages",
    "polling": "brokers cluster/probe cluster/readiness",
    "operations": "cluster/definitions operations shell/api topology",
    "charts": "charts shell/live",
    "navigation": "core overview problems shell",
    "loss": "problems/loss",
    "detectors": "problems/isolation",
    "access": "access accounts integrations/gateway",
    "install": "core/config demo install",
    "tour": "tour",
    "upgrades": "install/backup releases",
    "soak": "soak",
}
# The quick tests that don't depend on the version run again, to see a broker with more plugins and default statistics.
_REMAINING = "slow or any_broker"
# Drawing charts keeps a core busy, whereas other slow tests mostly wait. The applications install Debian packages,
# which only one process can do at a time.
_WORKERS = {"charts": 2, "apps": 0, "tour": 0}
_WITHOUT_OWN_STAGES = (
    "--ignore=tests/apps/scorecard",
    "--ignore=tests/apps/permissions",
    "--ignore=tests/install/supervisor/test_hung_processes.py",
    "--ignore=tests/releases/test_archive_upgrade.py",
    "--ignore=tests/messages/replays/test_live_failures.py",
    "--ignore=tests/releases/test_rolling_upgrade.py",
    "--ignore=tests/releases/test_scenarios.py",
    "--ignore=tests/releases/test_upgrade.py",
    "--ignore=tests/soak/no_harm",
    "--ignore=tests/soak/test_auto_scan_kills.py",
    "--ignore=tests/soak/test_channel_limit.py",
    "--ignore=tests/soak/test_conservation.py",
    "--ignore=tests/soak/test_open_dashboard.py",
    "--ignore=tests/soak/test_unattended.py",
)
_ALL_EXAMPLES = {"WARREN_TEST_ALL_EXAMPLES": "1"}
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
    "messages/tap/test_session.py",
)


def _ignore_subfolders(folders: str) -> list[str]:
    """Return the options that skip the subfolders of these folders that belong to other stages."""
    parents = tuple(f"{folder}/" for folder in folders.split())
    return [f"--ignore=tests/{name}" for name in " ".join(FOLDERS.values()).split() if name.startswith(parents)]


RELEASE = (
    *(
        Stage(
            name,
            f"Slow tests in {', '.join(folders.split())}",
            (
                *_pytest(*folders.split(), markers=_REMAINING, workers=_WORKERS.get(name, 3)),
                *_ignore_subfolders(folders),
                *_WITHOUT_OWN_STAGES,
            ),
            (OLDEST, NEWEST),
            _ALL_EXAMPLES,
        )
        for name, folders in FOLDERS.items()
    ),
    Stage(
        "pages",
        "Slow tests in all other folders",
        (
            *_pytest(markers=_REMAINING),
            *(f"--ignore=tests/{name}" for name in " ".join(FOLDERS.values()).split()),
            "--ignore=tests/tools",
        ),
        (OLDEST, NEWEST),
        _ALL_EXAMPLES,
    ),
    Stage(
        "without-prometheus",
        "The four main jobs in a browser, on the production profile without Prometheus",
        _pytest(*_find_promise_files(), markers="promise", workers=0),
        (NEWEST,),
        {"WARREN_TEST_PROFILE": "production-without-prometheus"},
    ),
    *(
        Stage(
            f"released-{engine}",
            "Every release's database and backup, upgraded and restored",
            (*_pytest("releases/test_upgrade.py", workers=2), "--dist=load", "-k", selection),
        )
        for engine, selection in (("sqlite", "sqlite"), ("postgresql", "not sqlite"))
    ),
    Stage(
        "rolling-upgrade",
        "Earlier releases' processes on the migrated database, on SQLite and PostgreSQL",
        _pytest("releases/test_rolling_upgrade.py", "releases/test_archive_upgrade.py", workers=0),
        (NEWEST,),
    ),
    Stage(
        "tools",
        "RabbitMQ's Java HTTP client, PerfTest and Keycloak",
        (*_pytest("tools", workers=0), "--ignore=tests/tools/test_rabbitmqadmin_v2.py", "--capture=no"),
        (NEWEST,),
        {"WARREN_TEST_PROFILE": "production"},
    ),
    Stage(
        "rabbitmqadmin",
        "rabbitmqadmin v2, compiled on first use, through the gateway",
        _pytest("tools/test_rabbitmqadmin_v2.py", workers=0),
        (NEWEST,),
        {"WARREN_TEST_PROFILE": "production"},
    ),
    Stage(
        "recordings",
        "The scorecard's recordings on a simulated clock, comparing pages with Problems",
        (*_pytest("apps/scorecard/test_recordings.py", markers="slow", workers=2), "--dist=load", "-raP"),
    ),
    *(
        Stage(
            f"scorecard-{version}",
            "Healthy workloads and incidents, against a running Warren",
            _pytest("apps/scorecard/test_live.py::test_default_settings", workers=0),
            (version,),
        )
        for version in (OLDEST, NEWEST)
    ),
    Stage(
        "scorecard-production",
        "Loss, limits and stopped flow on the production profile, with only a monitoring user",
        _pytest("apps/scorecard/test_live.py::test_production_profile", workers=0),
        (NEWEST,),
    ),
    Stage(
        "scorecard-listener",
        "The same workloads, with a management user and the event listener",
        _pytest("apps/scorecard/test_live.py::test_production_profile_with_listener", workers=0),
        (NEWEST,),
    ),
    Stage(
        "permissions",
        "Real applications on their error paths, under the suggested permissions",
        (*_pytest("apps/permissions", workers=0), "--capture=no"),
        (OLDEST, "4.2", NEWEST),
    ),
    Stage(
        "oldest",
        "The broker tests marked `gate`, which the gate runs only on the newest version",
        _pytest(markers="gate and (version or any_broker) and not slow"),
        (OLDEST,),
    ),
    Stage(
        "channel-limit",
        "Reads of 60,000 messages on a node with 250 of 300 channels in use",
        (*_pytest("soak/test_channel_limit.py", workers=0), "--capture=no"),
        (NEWEST,),
    ),
    Stage(
        "python-3.14",
        "The quick tests on the newest Python",
        (sys.executable, "-m", "tests.checks.python_version", "3.14"),
        (OLDEST,),
    ),
    Stage(
        "properties",
        "The quick property tests, with four times as many examples",
        _pytest(markers="hypothesis and not slow", workers=2),
        (OLDEST,),
        _ALL_EXAMPLES,
    ),
    Stage(
        "messages-4.0",
        "Reading, moving and deleting messages, under this version's delivery limits",
        (
            *_pytest(
                "brokers/messages",
                "common/confirmations",
                "messages/pages",
                "messages/reading",
                "messages/replays",
                "messages/scans",
                markers="version",
            ),
            *_WITHOUT_OWN_STAGES,
        ),
        ("4.0",),
    ),
    Stage(
        "overload", "States and alerts beside busy loops", _pytest("soak/test_busy_machine.py", workers=0), (OLDEST,)
    ),
    *(
        Stage(
            f"memory-{kind}-{version}",
            "Reads of 300,000 messages on a node with little free memory",
            _pytest(f"soak/test_broker_memory.py::test_no_read_raises_the_memory_alarm[{kind}]", workers=0),
            (version,),
        )
        for version in (OLDEST, NEWEST)
        for kind in ("classic", "quorum")
    ),
    *(
        Stage(
            f"auto-scans-{version}",
            "200 automatic scans, with the worker killed during some, and collecting",
            _pytest(
                "soak/test_auto_scan_kills.py",
                "messages/auto_scans/test_safety.py",
                "messages/auto_scans/test_collecting.py",
                workers=0,
            ),
            (version,),
        )
        for version in VERSIONS
    ),
    *(
        Stage(
            f"conservation-{version}",
            "About 100 generated replay histories, 25 of them with kills",
            # -rP prints the totals.
            (*_pytest("soak/test_conservation.py", workers=2), "--dist=load", "-raP", "-k", "test_replays"),
            (version,),
            {"WARREN_TEST_SOAK": "full"},
        )
        for version in (OLDEST, NEWEST)
    ),
    *(
        Stage(
            f"no-harm-{name}",
            "Generated workloads and policy changes, with and without peeks, scans, following and taps",
            (*_pytest("soak/no_harm/test_no_harm.py"), "--dist=load"),
            (version,),
            {"WARREN_TEST_SOAK": "full"},
        )
        for name, version in (("production", NEWEST), (OLDEST, OLDEST), ("4.0", "4.0"))
    ),
    *(
        Stage(
            f"storage-{name}",
            "Collecting and undo at their size limits, with a full disk, a killed worker and a killed broker",
            (*_pytest("soak/test_conservation.py", workers=0), "-raP", "-k", f"test_collecting and {site}"),
            (version,),
        )
        for name, site, version in (
            ("sqlite", "sqlite", NEWEST),
            ("postgresql", "postgresql", NEWEST),
            ("cluster", "cluster", NEWEST),
            (OLDEST, "sqlite", OLDEST),
        )
    ),
    Stage(
        "outcomes",
        "Replay outcomes beside unrelated failures, on queues that are and aren't collected",
        _pytest("messages/replays/test_live_failures.py"),
        (OLDEST, "4.0", NEWEST),
    ),
    Stage(
        "open-dashboard",
        "A 12-panel dashboard that stays open for 30 minutes, through a restart",
        (*_pytest("soak/test_open_dashboard.py", workers=0), "--capture=no"),
        (NEWEST,),
    ),
    Stage(
        "hung-processes",
        "Restarts of hung processes, and none during an outage of PostgreSQL or Redis",
        (*_pytest("install/supervisor/test_hung_processes.py", workers=2), "--dist=load"),
        (NEWEST,),
    ),
    Stage(
        "unattended",
        "Warren through queue churn, a frozen worker, a broker restart and planted incidents",
        (*_pytest("soak/test_unattended.py", workers=0), "--capture=no"),
        (NEWEST,),
    ),
    *(
        Stage(
            f"aged-{database}",
            "The query plans of every page and task after 400 days",
            (sys.executable, "-m", "benchmarks", "aged", "--steps", "plans", "--databases", database),
            has_tests=False,
        )
        for database in ("sqlite", "postgresql")
    ),
    Stage("lag-4.0", "Consumer lag against the true age", _pytest("soak/test_lag_truth.py", workers=0), ("4.0",)),
    *(
        Stage(
            f"crash-{version}",
            "Replays while the broker is killed",
            (*_pytest("brokers/messages/test_broker_killed.py"), "--dist=load"),
            (version,),
        )
        for version in ("4.0", NEWEST)
    ),
    *(
        Stage(
            f"contract-{version}",
            "Connecting, polling, changes, peeks and replays",
            _pytest(*_CONTRACT, markers="(version or any_broker) and not slow", workers=2),
            (version,),
        )
        for version in VERSIONS
        if version not in {OLDEST, NEWEST}
    ),
    *(
        Stage(
            f"permissions-{version}",
            "Permission answers against real operations and the broker's regex engine",
            _pytest("access/test_decision.py", "soak/test_access_oracle.py", workers=0),
            (version,),
        )
        for version in VERSIONS
        # The gate and the `soak` stage run these tests on the other versions.
        if version not in {OLDEST, NEWEST}
    ),
    *(
        Stage(
            f"requeue-{version}",
            "What a requeue costs, and scans of default quorum queues",
            _pytest(
                "brokers/messages/test_requeue_contract.py", "messages/scans/test_default_quorum_queues.py", workers=2
            ),
            (version,),
        )
        for version in VERSIONS
        # The `messages` stages run these tests on the other versions.
        if version not in {OLDEST, "4.0", NEWEST}
    ),
)
