"""Management commands for users, tokens and encryption keys."""

import io
import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
from cryptography.fernet import Fernet
from django.core.management import CommandError, call_command
from django.db import connection

from brokers.registry.credentials import Secrets, decrypt_secrets
from brokers.registry.models import Broker
from dashboard.accounts import first_admin, tokens
from dashboard.accounts.models import ApiToken, AuditEntry, Role, User
from dashboard.accounts.rights import load_rights
from dashboard.core.config import data_folder
from tests.support.builders import make_broker, make_user


def run(*arguments: str) -> str:
    out = io.StringIO()
    call_command(*arguments, stdout=out, stderr=io.StringIO())
    return out.getvalue()


@pytest.mark.django_db
def test_creating_a_token_prints_only_the_token() -> None:
    user = make_user("mara")
    text = run("token", "create", "--user", "mara", "--name", "ci")
    assert text.count("\n") == 1
    assert tokens.authenticate_token(text.strip()) == user
    assert (ApiToken.objects.get().name, ApiToken.objects.get().expires_at) == ("ci", None)
    run("token", "create", "--user", "mara", "--days", "3")
    listed = run("token", "list", "--user", "mara")
    assert listed.count("\n") == 2
    assert text.strip() not in listed
    entry = AuditEntry.objects.first()
    assert entry is not None
    assert (entry.via, entry.action, entry.outcome) == ("command", "user.api_token.create", "done")


@pytest.mark.django_db
def test_token_can_be_revoked_by_its_prefix() -> None:
    user = make_user("mara")
    first, row = tokens.create_token(user, "a")
    second, _ = tokens.create_token(user, "b")
    run("token", "revoke", row.prefix)
    assert tokens.authenticate_token(first) is None
    run("token", "revoke", second)
    assert tokens.authenticate_token(second) is None
    with pytest.raises(CommandError, match="No token matches"):
        run("token", "revoke", second)


@pytest.mark.django_db
@pytest.mark.parametrize(
    ("arguments", "detail"),
    [
        (["token", "create", "--user", "nobody"], "There is no user named nobody"),
        (["token", "create", "--user", "mara", "--days", "-1"], "--days is -1"),
        (["user", "add", "mara"], "already an account named mara"),
        (["user", "add", "MARA"], "already an account named MARA"),
        (["user", "add", "a b"], "valid username"),
        (["user", "add", "x", "--vhosts", "a*"], "--vhosts requires --broker"),
        (["user", "grant", "mara", "--may", "look"], "--may requires --role operator"),
        (["user", "grant", "mara", "--role", "operator", "--may", "look,read"], "Unknown permission for --may: read"),
        (["user", "add", "x", "--broker", "mill"], "There is no broker named mill. Available brokers: shop."),
        (["user", "deactivate", "mara"], "last active administrator"),
        (["user", "grant", "mara", "--role", "viewer"], "last administrator"),
    ],
)
def test_invalid_arguments_raise_a_clear_error(arguments: list[str], detail: str) -> None:
    make_user("mara", Role.ADMINISTRATOR)
    make_broker("shop")
    with pytest.raises(CommandError, match=detail):
        run(*arguments)
    assert User.objects.count() == 1


@pytest.mark.django_db
def test_user_command_manages_users_and_roles() -> None:
    make_broker("shop")
    password = run("user", "add", "ines", "--role", "operator", "--broker", "shop", "--vhosts", "t*").strip()
    ines = User.objects.get()
    assert ines.check_password(password)
    assert ines.must_change_password
    assert run("user", "grant", "ines", "--role", "operator", "--may", "look,replay") == (
        "ines is operator on all brokers (can peek at and replay messages).\n"
    )
    run("user", "grant", "ines", "--role", "administrator")
    assert run("user", "list") == "ines: operator on shop, vhosts t*; administrator on all brokers\n"
    fresh = run("user", "password", "ines").strip()
    ines.refresh_from_db()
    assert ines.check_password(fresh)
    assert password not in str(list(AuditEntry.objects.values()))


@pytest.mark.django_db
def test_first_administrator_is_created_once(monkeypatch: pytest.MonkeyPatch, caplog: Any) -> None:
    monkeypatch.delenv("WARREN_ADMIN_PASSWORD", raising=False)
    made = first_admin.create_first_admin()
    assert made is not None
    assert made.password is not None
    assert made.password not in repr(made)
    admin = User.objects.get()
    assert admin.check_password(made.password)
    assert load_rights(admin).is_global_admin
    assert (admin.must_change_password, admin.should_change_password) == (True, False)
    assert first_admin.create_first_admin() is None
    assert made.password not in caplog.text
    assert made.password not in str(list(AuditEntry.objects.values()))


@pytest.mark.django_db
@pytest.mark.parametrize(("password", "weak"), [("correct-horse-battery", False), ("admin", True)])
def test_first_password_can_come_from_the_environment(
    monkeypatch: pytest.MonkeyPatch, password: str, weak: bool
) -> None:
    monkeypatch.setenv("WARREN_ADMIN_PASSWORD", password)
    made = first_admin.create_first_admin()
    assert made == first_admin.FirstAdmin("admin", None)
    admin = User.objects.get()
    assert admin.check_password(password)
    assert (admin.must_change_password, admin.should_change_password) == (False, weak)


@pytest.mark.django_db
def test_first_password_is_printed_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("WARREN_ADMIN_PASSWORD", raising=False)
    said = run("first_admin")
    assert "Sign in as admin with the password " in said
    assert User.objects.get().check_password(said.split(" the password ")[1].split()[0])
    assert run("first_admin") == ""


@pytest.mark.django_db
def test_rotating_keys_reencrypts_with_the_first_key(settings: Any) -> None:
    old, new = Fernet.generate_key().decode(), Fernet.generate_key().decode()
    settings.WARREN_SECRET_KEYS = [old]
    shop = make_broker("shop", password="hunter2")
    bare = make_broker("bare")
    Broker.objects.filter(pk=bare.pk).update(sealed=b"")
    settings.WARREN_SECRET_KEYS = [new, old]
    assert "The credentials of 1 broker are now encrypted with the first key." in run("rotate_keys")
    settings.WARREN_SECRET_KEYS = [new]
    shop.refresh_from_db()
    assert decrypt_secrets(shop) == Secrets(password="hunter2")
    assert "hunter2" not in str(list(AuditEntry.objects.values()))


@pytest.mark.gate
def test_generating_a_key_ignores_invalid_configured_keys(tmp_path: Path) -> None:
    root = Path(__file__).parents[2]
    environment = {**os.environ, "WARREN_SECRET_KEYS": "broken", "WARREN_DATA_DIR": str(tmp_path)}
    environment["DJANGO_SETTINGS_MODULE"] = "dashboard.settings"
    made = subprocess.run(
        [sys.executable, "manage.py", "make_key"], cwd=root, env=environment, check=True, capture_output=True, text=True
    )
    Fernet(made.stdout.strip())
    assert not (tmp_path / "secret-keys").exists()


@pytest.mark.slow
def test_data_folder_is_always_private(tmp_path: Path) -> None:
    made = manage(tmp_path / "data", "make_key")  # which takes its key from the environment
    assert made.returncode == 0, made.stderr
    assert (tmp_path / "data").stat().st_mode & 0o777 == 0o700
    (tmp_path / "file").touch()
    refused = manage(tmp_path / "file" / "data", "make_key")
    assert refused.returncode == 1
    assert refused.stderr.startswith(f"Warren cannot use its data folder {tmp_path / 'file' / 'data'}: Not a directory")


ABOUT_WHAT_IS_STORED = [
    ["token", "create", "--user", "admin"],
    ["token", "list"],
    ["user", "list"],
    ["first_admin"],
    ["rotate_keys"],
    ["changepassword", "admin"],
    ["axes_list_attempts"],
]


def manage(folder: Path | None, *arguments: str) -> subprocess.CompletedProcess[str]:
    """Run a management command in a subprocess. If `folder` is None, WARREN_DATA_DIR is left unset."""
    environment = {name: value for name, value in os.environ.items() if not name.startswith("WARREN_")}
    environment["DJANGO_SETTINGS_MODULE"] = "dashboard.settings"
    if folder is not None:
        environment["WARREN_DATA_DIR"] = str(folder)
    return subprocess.run(
        [sys.executable, "manage.py", *arguments],
        cwd=Path(__file__).resolve().parents[2],
        env=environment,
        check=False,
        capture_output=True,
        text=True,
    )


@pytest.mark.parametrize("arguments", ABOUT_WHAT_IS_STORED)
def test_missing_database_is_reported_without_creating_the_folder(tmp_path: Path, arguments: list[str]) -> None:
    folder = tmp_path / "mistyped"
    ended = manage(folder, *arguments)
    assert (ended.returncode, ended.stdout) == (1, "")
    assert ended.stderr.startswith(f"There is no Warren database in {folder} (set by WARREN_DATA_DIR")
    assert "Set WARREN_DATA_DIR to Warren's data folder" in ended.stderr
    assert not folder.exists()


def test_missing_database_error_mentions_the_default_folder(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setattr(data_folder, "BASE_DIR", tmp_path)
    said = data_folder.describe_missing_database(["token", "list"], {})
    assert f"in {tmp_path / 'var'} (the default, because WARREN_DATA_DIR is not set)." in said
    demo = tmp_path / "var" / "demo"
    demo.mkdir(parents=True)
    (demo / "warren.sqlite3").touch()
    said = data_folder.describe_missing_database(["token", "list"], {})
    assert f"There is one in {demo}." in said
    assert f"WARREN_DATA_DIR={demo} manage.py token" in said
    for needs_none in (["token", "--help"], ["up"], ["demo"], ["migrate"], ["make_key"], []):
        assert data_folder.describe_missing_database(needs_none, {}) == ""
    assert "There is no Warren database" in data_folder.describe_missing_database(
        ["access", "may", "--broker=shop"], {}
    )
    assert data_folder.describe_missing_database(["access", "may", "--definitions", "file.json"], {}) == ""
    assert (
        data_folder.describe_missing_database(["token", "list"], {"WARREN_DATABASE_URL": "postgres://db/warren"}) == ""
    )


@pytest.mark.slow
@pytest.mark.parametrize("arguments", ABOUT_WHAT_IS_STORED[:5])
def test_missing_tables_are_reported_without_a_traceback(tmp_path: Path, arguments: list[str]) -> None:
    (tmp_path / "warren.sqlite3").touch()
    ended = manage(tmp_path, *arguments)
    assert ended.returncode == 1
    assert "Traceback" not in ended.stderr
    assert ended.stdout == ""
    assert "tables are missing" in ended.stderr
    assert "start Warren with `manage.py up`" in ended.stderr
    assert str(tmp_path) in ended.stderr


@pytest.mark.django_db
def test_commands_say_which_database_they_use(settings: Any, tmp_path: Path) -> None:
    settings.WARREN_DATA_DIR = tmp_path
    make_user("mara", Role.ADMINISTRATOR)
    out, said = io.StringIO(), io.StringIO()
    call_command("token", "create", "--user", "mara", stdout=out, stderr=said)
    assert out.getvalue().count("\n") == 1
    if connection.vendor != "sqlite":
        assert "It works only in the Warren installation that uses the database" in said.getvalue()
        return
    assert "`manage.py up` is not running there. For another installation, set WARREN_DATA_DIR." in said.getvalue()
    up = {"pid": os.getpid(), "address": "http://127.0.0.1:8000"}
    (tmp_path / "up.json").write_text(json.dumps(up))
    said = io.StringIO()
    call_command("user", "password", "mara", stdout=io.StringIO(), stderr=said)
    assert f"file {connection.settings_dict['NAME']}. That installation is running at http://127.0.0.1:8000." in (
        said.getvalue()
    )
    with pytest.raises(CommandError, match=r"no user named ines in the database file .*set WARREN_DATA_DIR"):
        run("token", "list", "--user", "ines")
