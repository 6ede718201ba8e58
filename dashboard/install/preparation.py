"""Prepares an installation: migrations, static files, brokers and the first administrator."""

import hashlib
import json
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from importlib.metadata import version
from pathlib import Path

from django.conf import settings
from django.contrib.staticfiles.finders import get_finders
from django.core.management import call_command
from django.db import DEFAULT_DB_ALIAS, connections

from brokers.registry import config
from brokers.registry.services import (
    PendingRegistration,
    Registration,
    RegistrationOutcome,
    register_brokers_from_environment,
)
from dashboard.accounts import first_admin
from dashboard.accounts.audit import act, get_startup_actor
from dashboard.accounts.rights import Role
from dashboard.core.config.data_folder import FILES_DIR
from dashboard.install.checks.registry import Stage
from dashboard.install.checks.startup import AFTER_MIGRATING, enforce_checks
from dashboard.install.empty_database import create_if_empty
from dashboard.install.install_lock import hold_installation_lock
from dashboard.install.schema import list_unapplied_migrations
from dashboard.install.upgrade import Say, apply_migrations, guard_upgrade, require_keys_for_upgrade

# Packages that provide static files. Their versions stand in for the files' content in the fingerprint.
_PACKAGES = ("django-htmx", "plotly", "django-ninja", "whitenoise")


@dataclass(frozen=True, slots=True)
class PrepareOutcome:
    """The result of preparing an installation.

    - `database`: a message if the database was created or migrated.
    - `brokers`: messages about the brokers that were added, changed or rejected.
    - `sign_in`: sign-in instructions to print in the terminal. They can contain a password.
    """

    database: list[str]
    brokers: list[str]
    sign_in: list[str]
    invalid_config: bool = False


def prepare_installation(
    addresses: Iterable[str], say: Say, *, strict: bool = False, wait_s: float = 0
) -> PrepareOutcome:
    """Bring the installation up to date, and register the brokers at the given URLs.

    Several processes can safely call this at once. If `strict` is true and WARREN_BROKER_CONFIG is invalid, creating
    the first administrator is skipped. Before a migration, another version gets `wait_s` seconds to stop.
    Raises OSError, DatabaseError or CannotStartError.
    """
    with hold_installation_lock(say):
        database = _create_or_migrate_database(say, wait_s)
        # Before anything is encrypted with what may be the wrong key.
        enforce_checks(Stage.PREPARE if strict else Stage.START, AFTER_MIGRATING)
        collect_static_files_if_changed()
        configured = config.register_brokers_from_config(
            settings.WARREN_BROKER_CONFIG, partial(_audit_broker_registration, config.SETTING)
        )
        brokers = register_brokers(addresses) + _describe_broker_registrations(configured, config.SETTING)
        invalid = any(broker.outcome is RegistrationOutcome.REFUSED for broker in configured)
        # Do this last, because a generated password would be lost if a later step failed.
        sign_in = [] if strict and invalid else create_first_admin()
        return PrepareOutcome(database, brokers, sign_in, invalid_config=invalid)


def _create_or_migrate_database(say: Say, wait_s: float) -> list[str]:
    database = connections[DEFAULT_DB_ALIAS]
    if create_if_empty(database):
        return ["The database was created."]
    if not list_unapplied_migrations():
        return []
    require_keys_for_upgrade()
    with guard_upgrade(say, wait_s=wait_s):
        apply_migrations(database)
    return ["The database was migrated."]


def collect_static_files_if_changed() -> bool:
    """Collect the static files if any have changed, and return whether they were collected."""
    stamp = Path(settings.STATIC_ROOT).with_name("static-stamp")
    fingerprint = _compute_static_fingerprint()
    if settings.DEBUG or (stamp.exists() and stamp.read_text() == fingerprint and Path(settings.STATIC_ROOT).is_dir()):
        return False
    stamp.unlink(missing_ok=True)
    # Delete the files that will be collected, because a new package's files can have older timestamps than the previous
    # version's. Keep all other files, because the folder may be shared.
    for name, _ in _iter_static_files():
        Path(settings.STATIC_ROOT, name).unlink(missing_ok=True)
    call_command("collectstatic", interactive=False, verbosity=0)
    stamp.write_text(fingerprint)
    return True


def create_first_admin() -> list[str]:
    """Return sign-in instructions if there were no users. Print them only to the terminal: they can have a password."""
    admin = first_admin.create_first_admin()
    if admin is None:
        return []
    if admin.password is None:
        return [f"Sign in as {admin.username} with the password in WARREN_ADMIN_PASSWORD."]
    return [
        f"Sign in as {admin.username} with the password {admin.password}",
        "This password is shown only once. You will choose a new one when you sign in.",
    ]


def register_brokers(addresses: Iterable[str]) -> list[str]:
    """Register management URLs, and return a message for each broker that was added, changed or rejected."""
    return _describe_broker_registrations(
        register_brokers_from_environment(addresses, partial(_audit_broker_registration, "WARREN_BROKERS")),
        "WARREN_BROKERS",
    )


def _describe_broker_registrations(registrations: list[Registration], setting: str) -> list[str]:
    lines = []
    for broker in registrations:
        if broker.outcome is RegistrationOutcome.REFUSED:
            lines.append(broker.detail)
        elif broker.outcome is not RegistrationOutcome.UNCHANGED:
            lines.append(f"Broker {broker.name} was {broker.outcome.value} from {setting}.")
    return lines


@contextmanager
def _audit_broker_registration(setting: str, change: PendingRegistration) -> Iterator[None]:
    """Write an audit entry for a broker that was added or changed through WARREN_BROKERS or WARREN_BROKER_CONFIG."""
    with act(
        get_startup_actor(),
        "broker.edit" if change.broker else "broker.add",
        needs=Role.ADMINISTRATOR,
        broker=change.broker,
        subject=change.name,
        intent={"from": setting, "address": change.management_url, "user": change.username},
    ) as done:
        yield
        done.detail = f"The connection settings changed in {setting}." if change.broker else f"Added from {setting}."


def _iter_static_files() -> Iterator[tuple[str, Path]]:
    """Yield the relative name and the source path of each static file."""
    for finder in get_finders():
        for path, storage in finder.list([]):
            yield str(Path(getattr(storage, "prefix", None) or "", path)), Path(storage.path(path))


def _compute_static_fingerprint() -> str:
    """Return a hash that changes whenever the static files need to be collected again."""
    facts: list[tuple[str, ...]] = [(settings.STORAGES["staticfiles"]["BACKEND"],)]
    facts += [(package, version(package)) for package in _PACKAGES]
    for name, path in _iter_static_files():
        # Hash the content, because building a container image changes modification times.
        own = path.is_relative_to(FILES_DIR / "static")
        facts.append((name, hashlib.blake2b(path.read_bytes()).hexdigest() if own else ""))
    # Sort, so that the hash doesn't depend on the file system's order.
    return hashlib.blake2b(json.dumps(sorted(facts)).encode(), digest_size=16).hexdigest()
