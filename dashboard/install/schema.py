"""Compares a database's applied migrations with this version's."""

from functools import cache
from importlib.util import find_spec
from pkgutil import iter_modules

from django.apps import apps
from django.db import DEFAULT_DB_ALIAS, connections
from django.db.migrations.executor import MigrationExecutor
from django.db.migrations.recorder import MigrationRecorder

# The apps whose tables have Warren's data, by the start of their names.
OWN_APPS = ("brokers.", "dashboard.", "allauth.mfa")


def list_unapplied_migrations(alias: str = DEFAULT_DB_ALIAS) -> list[str]:
    """Return the migrations that a database lacks, as `app.name`. Raises DatabaseError."""
    if _list_migration_files() <= _load_applied_migrations(alias):
        return []
    executor = MigrationExecutor(connections[alias])
    plan = executor.migration_plan(executor.loader.graph.leaf_nodes())
    return [f"{migration.app_label}.{migration.name}" for migration, _backwards in plan]


def list_unknown_migrations(alias: str = DEFAULT_DB_ALIAS) -> list[str]:
    """Return the migrations that a newer version of Warren has applied. Raises DatabaseError."""
    own = {app.label for app in apps.get_app_configs() if app.name.startswith(OWN_APPS)}
    unknown = _load_applied_migrations(alias) - _list_migration_files()
    return sorted(f"{label}.{name}" for label, name in unknown if label in own)


def _load_applied_migrations(alias: str) -> set[tuple[str, str]]:
    recorder = MigrationRecorder(connections[alias])
    return set(recorder.migration_qs.values_list("app", "name")) if recorder.has_table() else set()


@cache
def _list_migration_files() -> frozenset[tuple[str, str]]:
    """Importing the migrations would take longer than running most commands."""
    found: set[tuple[str, str]] = set()
    for app in apps.get_app_configs():
        if package := find_spec(f"{app.name}.migrations"):
            found.update((app.label, module.name) for module in iter_modules(package.submodule_search_locations))
    return frozenset(found)
