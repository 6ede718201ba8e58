"""Every installation check, and where it runs."""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from enum import Flag, auto

from django.db import DatabaseError, InterfaceError
from django.utils.module_loading import import_string

from dashboard.common.process_checks.finding import Finding
from dashboard.core.config.data_folder import COMMAND
from dashboard.install.checks.service_checks import describe_database_error


class Stage(Flag):
    NONE = 0
    DOCTOR = auto()
    PREPARE = auto()
    # `up`, `demo` and `run`
    START = auto()
    # /readyz
    WEB_PROBE = auto()
    # The readiness probe of worker, jobs and beat
    WORKER_PROBE = auto()
    PROBES = WEB_PROBE | WORKER_PROBE
    ALL = DOCTOR | PREPARE | START | PROBES


@dataclass(frozen=True, slots=True)
class Check:
    name: str
    # The path of a function that returns one or more findings. Each process imports only the checks that it runs.
    function: str
    # The stages that fail if the check fails, and the stages that only report the failure.
    fails: Stage = Stage.NONE
    warns: Stage = Stage.NONE
    # The check is skipped unless these earlier checks passed.
    needs: tuple[str, ...] = ()
    # A failure can end without a restart, so it is worth waiting for.
    is_transient: bool = False
    # The messages for a pass and for a failure on the public /readyz, if the findings can contain names or hosts.
    public: tuple[str, str] | None = None

    @property
    def needs_tables(self) -> bool:
        return "migrations" in (self.name, *self.needs)


_TABLES = ("migrations",)
_SETUP = Stage.PREPARE | Stage.START

CHECKS = (
    Check("settings", "dashboard.install.checks.local_checks.check_settings", Stage.DOCTOR, warns=_SETUP),
    Check("data folder", "dashboard.install.checks.local_checks.check_data_folder", Stage.DOCTOR),
    Check("redis package", "dashboard.common.process_checks.redis_check.check_redis_package", Stage.DOCTOR | _SETUP),
    Check(
        "database",
        "dashboard.install.checks.service_checks.check_database",
        Stage.ALL,
        is_transient=True,
        public=("The database is responding.", "The database is not responding. See Warren's log."),
    ),
    Check("sqlite", "dashboard.install.checks.service_checks.check_sqlite_version", warns=Stage.DOCTOR),
    Check(
        "bundled database",
        "dashboard.install.checks.bundled_database.check_bundled_database_responds",
        Stage.PREPARE,
        needs=("database",),
        is_transient=True,
    ),
    Check(
        "bundled data",
        "dashboard.install.checks.bundled_database.check_no_data_is_left_behind",
        Stage.PREPARE,
        needs=("bundled database",),
    ),
    # Redis never stops a process: pages work without it, and Celery reconnects.
    Check(
        "redis",
        "dashboard.common.process_checks.redis_check.check_redis",
        Stage.DOCTOR | Stage.PREPARE | Stage.WORKER_PROBE,
        warns=Stage.START,
        needs=("redis package",),
        is_transient=True,
    ),
    Check(
        "redis",
        "dashboard.common.process_checks.redis_status.check_redis_without_blocking",
        warns=Stage.WEB_PROBE,
        public=("Redis is responding.", "Redis is unavailable. See Settings › Brokers."),
    ),
    Check(
        "redis certificate",
        "dashboard.common.process_checks.redis_check.check_certificate_verification",
        Stage.DOCTOR,
        warns=_SETUP,
    ),
    Check(
        "version",
        "dashboard.install.checks.service_checks.check_for_newer_schema",
        Stage.ALL,
        needs=("database",),
        public=("", "A newer version of Warren has migrated the database."),
    ),
    Check(
        "migrations",
        "dashboard.install.checks.service_checks.check_migrations",
        Stage.ALL,
        needs=("database", "version"),
        is_transient=True,
        public=("All migrations are applied.", f"Migrations are missing. Run `{COMMAND} prepare`."),
    ),
    Check(
        "move", "dashboard.install.checks.service_checks.check_data_was_not_moved", Stage.DOCTOR | _SETUP, needs=_TABLES
    ),
    Check("keys", "dashboard.install.checks.key_check.check_key_matches_database", _SETUP, needs=_TABLES),
    Check(
        "keys",
        "dashboard.install.checks.service_checks.check_keys_still_match",
        Stage.PROBES,
        needs=_TABLES,
        public=("The encryption key matches the database.", "The encryption key is wrong. See Warren's log."),
    ),
    Check("keys", "dashboard.install.checks.key_check.check_encryption_keys", Stage.DOCTOR, needs=_TABLES),
    Check("clock", "dashboard.install.checks.service_checks.check_clock", Stage.DOCTOR, warns=_SETUP, needs=_TABLES),
    Check("storage", "dashboard.install.checks.collector_checks.check_storage", warns=Stage.WEB_PROBE, needs=_TABLES),
    Check(
        "collector", "dashboard.install.checks.collector_checks.check_collector", warns=Stage.WEB_PROBE, needs=_TABLES
    ),
    Check(
        "beat",
        "dashboard.common.process_checks.presence.check_beat",
        Stage.WORKER_PROBE,
        needs=("redis",),
        is_transient=True,
    ),
    Check(
        "audit forwarding",
        "dashboard.install.checks.service_checks.check_audit_forwarding",
        Stage.DOCTOR,
        needs=_TABLES,
    ),
    Check("web", "dashboard.install.checks.web_checks.check_web_server", Stage.DOCTOR, needs=_TABLES),
    Check(
        "processes",
        "dashboard.install.checks.process_health.check_background_processes",
        Stage.DOCTOR,
        needs=(*_TABLES, "redis"),
    ),
    Check("status", "dashboard.install.checks.system_check.check_system_status", Stage.DOCTOR, needs=_TABLES),
    Check("brokers", "dashboard.install.checks.broker_check.check_brokers", Stage.DOCTOR, needs=_TABLES),
)
_DATABASE = next(check for check in CHECKS if check.name == "database")


def run_checks(stage: Stage, checks: Iterable[Check] = CHECKS) -> Iterator[tuple[Check, Finding]]:
    """Run a stage's checks, and yield each finding as soon as it is available."""
    not_passed: set[str] = set()
    for check in checks:
        if stage not in check.fails | check.warns:
            continue
        if not_passed.intersection(check.needs):
            not_passed.add(check.name)
            continue
        try:
            result = import_string(check.function)()
            for finding in [result] if isinstance(result, Finding) else result:
                if finding.remedy:
                    not_passed.add(check.name)
                yield check, finding
        except (DatabaseError, InterfaceError) as error:
            # An outage must not count as a failure of the check that it interrupted, such as a wrong key.
            not_passed.update((check.name, "database", *_TABLES))
            yield _DATABASE, describe_database_error(error)
