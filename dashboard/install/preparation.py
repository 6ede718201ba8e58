"""What is done before the processes start: tables, files for the browser, the first administrator, brokers."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from importlib.metadata import PackageNotFoundError, version
from pathlib import Path

from django.conf import settings
from django.contrib.staticfiles.finders import get_finders
from django.core.management import call_command
from django.db import DEFAULT_DB_ALIAS, connections
from django.db.migrations.executor import MigrationExecutor

from brokers.registry.services import AddressOutcome, PendingRegistration, register_from_environment
from dashboard.accounts import first_admin
from dashboard.accounts.audit import act, by_start
from dashboard.accounts.rights import Role
from dashboard.data_folder import FILES_DIR
from dashboard.install.install_lock import one_at_a_time

# Packages whose files the browser gets; their versions stand for the content of their files.
_PACKAGES = ("django-htmx", "plotly", "django-ninja", "whitenoise")


@dataclass(frozen=True, slots=True)
class PrepareOutcome:
    """What there was to do. `brokers` and `sign_in` are sentences for the terminal; the latter may hold a password."""

    migrated: bool
    brokers: list[str]
    sign_in: list[str]


def prepare(addresses: Iterable[str], say: Callable[[str], object]) -> PrepareOutcome:
    """Bring everything up to date that is not, and register the brokers of `addresses`.

    Any number of processes may do so at the same time, on one machine or on several: see `one_at_a_time`. Raises
    OSError and DatabaseError.
    """
    with one_at_a_time(say):
        migrated = migrate()
        collect_static()
        brokers = register_brokers(addresses)
        # Last: a password that was made up is lost where anything fails after it.
        return PrepareOutcome(migrated, brokers, sign_in=make_first_admin())


def missing_migrations(alias: str = DEFAULT_DB_ALIAS) -> list[str]:
    """Return the migrations that a database lacks, as `app.name`. Raises DatabaseError."""
    executor = MigrationExecutor(connections[alias])
    plan = executor.migration_plan(executor.loader.graph.leaf_nodes())
    return [f"{migration.app_label}.{migration.name}" for migration, _backwards in plan]


def migrate() -> bool:
    """Bring the tables up to date; True where there was anything to do."""
    if not missing_migrations():
        return False
    call_command("migrate", interactive=False, verbosity=0)
    return True


def collect_static() -> bool:
    """Collect the browser's files where any changed since the last time; True where that was done."""
    stamp = Path(settings.STATIC_ROOT).with_name("static-stamp")
    fingerprint = _fingerprint()
    if settings.DEBUG or (stamp.exists() and stamp.read_text() == fingerprint and Path(settings.STATIC_ROOT).is_dir()):
        return False
    stamp.unlink(missing_ok=True)
    # What is collected anew goes first: a new package's files can be older than those of the version before. All else
    # stays: a web process of that version may serve it still, and the folder may be somebody else's too.
    for name, _ in _files():
        Path(settings.STATIC_ROOT, name).unlink(missing_ok=True)
    call_command("collectstatic", interactive=False, verbosity=0)
    stamp.write_text(fingerprint)
    return True


def make_first_admin() -> list[str]:
    """Make the first administrator where there is nobody; return how to sign in, for the terminal alone."""
    admin = first_admin.ensure()
    if admin is None:
        return []
    if admin.password is None:
        return [f"Sign in as {admin.username} with the password in WARREN_ADMIN_PASSWORD."]
    return [
        f"Sign in as {admin.username} with the password {admin.password}",
        "This password is shown only once. You can change it on the account page.",
    ]


def register_brokers(addresses: Iterable[str]) -> list[str]:
    """Register management addresses; return a sentence for each that was added, changed or refused."""
    lines = []
    for broker in register_from_environment(addresses, _audited):
        if broker.outcome is AddressOutcome.REFUSED:
            lines.append(broker.sentence)
        elif broker.outcome is not AddressOutcome.UNCHANGED:
            lines.append(f"Broker {broker.name} was {broker.outcome.value} from WARREN_BROKERS.")
    return lines


@contextmanager
def _audited(change: PendingRegistration) -> Iterator[None]:
    """Write what the environment changes of a broker into the audit trail, as if a person had done it."""
    with act(
        by_start(),
        "broker.edit" if change.broker else "broker.add",
        needs=Role.ADMINISTRATOR,
        broker=change.broker,
        subject=change.name,
        intent={"from": "WARREN_BROKERS", "address": change.management_url, "user": change.username},
    ) as done:
        yield
        done.sentence = (
            "The URL or credentials changed in WARREN_BROKERS." if change.broker else "Added from WARREN_BROKERS."
        )


def _files() -> Iterator[tuple[str, Path]]:
    """Yield each file that is collected: its name among them, and where it is."""
    for finder in get_finders():
        for path, storage in finder.list([]):
            yield str(Path(getattr(storage, "prefix", None) or "", path)), Path(storage.path(path))


def _fingerprint() -> str:
    """Hash what decides the collected files: package versions, and our own files' names and content."""
    facts: list[tuple[str, ...]] = [(settings.STORAGES["staticfiles"]["BACKEND"],)]
    for package in _PACKAGES:
        try:
            facts.append((package, version(package)))
        except PackageNotFoundError:
            facts.append((package, ""))
    for name, path in _files():
        # Not the files' times: an image made of them has others.
        own = path.is_relative_to(FILES_DIR / "static")
        facts.append((name, hashlib.blake2b(path.read_bytes()).hexdigest() if own else ""))
    # In one order, whatever the file system's is.
    return hashlib.blake2b(json.dumps(sorted(facts)).encode(), digest_size=16).hexdigest()
