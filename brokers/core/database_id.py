"""Tells Warren's database from a copy of it. A stored ID can't, because it would be copied too."""

from pathlib import Path

from django.db import connection

_OBJECT_IDS = "SELECT oid, 'django_migrations'::regclass::oid FROM pg_database WHERE datname = current_database()"


def read_database_id() -> str:
    """A dump or a copied file changes the ID. A restart, a failover or a volume snapshot doesn't."""
    if connection.vendor == "sqlite":
        return str(Path(connection.settings_dict["NAME"]).stat().st_ino)
    with connection.cursor() as cursor:
        cursor.execute(_OBJECT_IDS)
        return ".".join(map(str, cursor.fetchone()))
