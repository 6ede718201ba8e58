"""Creates the tables of an empty database in one step, which is much faster than applying every migration."""

from importlib import import_module

from django.apps import apps
from django.core.management.sql import emit_post_migrate_signal
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.migrations.executor import MigrationExecutor

from dashboard.install.backup.rows import create_tables

# An arbitrary advisory lock ID. It differs from the installation lock's, which the caller may hold.
_LOCK = 0x57415252454F


def create_if_empty(connection: BaseDatabaseWrapper) -> bool:
    """Create the schema in one transaction if the database has no tables, and return whether this call created it."""
    if connection.introspection.table_names():
        return False
    # On SQLite, beginning the transaction already locks the database.
    with connection.schema_editor(atomic=True) as editor:
        if connection.vendor == "postgresql":
            editor.execute("SELECT pg_advisory_xact_lock(%s)", [_LOCK])
        if connection.introspection.table_names():
            return False
        create_schema(connection)
        import_module("brokers.messages.content.migrations.0007_default_masking_rules").add_rules(apps, editor)
        # Django adds its content types and permissions.
        emit_post_migrate_signal(verbosity=0, interactive=False, db=connection.alias)
    return True


def create_schema(connection: BaseDatabaseWrapper) -> None:
    """Create the tables that the migrations would, without rows, and record the migrations as applied."""
    executor = MigrationExecutor(connection)
    plan = executor.migration_plan(executor.loader.graph.leaf_nodes(), clean_start=True)
    state = executor.loader.project_state().apps
    create_tables(state.get_models(), connection, [(migration.app_label, migration.name) for migration, _ in plan])
