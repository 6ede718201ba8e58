"""The production Compose file, as Docker Compose resolves it."""

import json
import shutil
import subprocess
from pathlib import Path
from typing import Any

import psycopg
import pytest
from cryptography.fernet import Fernet

from dashboard.core.config.data_folder import BASE_DIR
from dashboard.core.config.settings_catalog import DOCUMENTED_VARIABLES
from dashboard.install.checks.local_checks import check_settings
from tests.install.separate_processes import manage, run_python
from tests.support.installs import conda
from tests.support.installs.downloads import UnavailableError, skip_unavailable
from tests.support.servers.postgres import Postgres

pytestmark = pytest.mark.slow
REQUIRED = {
    "WARREN_DOMAIN": "warren.example.org",
    "WARREN_SECRET_KEYS": Fernet.generate_key().decode(),
    "POSTGRES_PASSWORD": "secret",
}
FIXED = {f"WARREN_{name}" for name in ("HOST", "PORT", "HTTPS", "DATA_DIR", "STATIC_DIR", "URL", "TOKEN")}


def resolve(folder: Path, variables: dict[str, str], source: str = ".env") -> dict[str, Any]:
    try:
        command = [str(conda.install("compose", "docker-compose") / "bin/docker-compose")]
    except UnavailableError as error:
        skip_unavailable(f"Docker Compose. {error}")
    for file in (BASE_DIR / "docker").glob("compose*.yaml"):
        shutil.copy(file, folder)
    variables = REQUIRED | variables
    if source != "shell":
        (folder / source).write_text("".join(f"{name}={value}\n" for name, value in variables.items()))
        command += ["--env-file", str(folder / source)] * (source != ".env")
    command += ["--file", str(folder / "compose.production.yaml"), "config", "--format", "json"]
    environment = {"HOME": str(folder)} | (variables if source == "shell" else {})
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (0, "")
    return json.loads(done.stdout)["services"]


@pytest.mark.parametrize("source", [".env", "shell", "other.env"])
def test_every_setting_reaches_the_containers(source: str, tmp_path: Path) -> None:
    names = {*DOCUMENTED_VARIABLES, "WARREN_OIDC_CLIENT_SECRET_FILE"}
    services = resolve(tmp_path, dict.fromkeys(names, "mine"), source)
    for service in ("prepare", "web", "worker-2"):
        assert {name for name in names if "mine" not in services[service]["environment"][name].split()} == FIXED


def test_env_file_passes_other_variables_and_misspellings(tmp_path: Path) -> None:
    variables = {"REQUESTS_CA_BUNDLE": "/ca.pem", "WARREN_REQUIRE_2FA": "viewer", "WARREN_IMAGE": "warren:next"}
    environment = resolve(tmp_path, variables)["web"]["environment"]
    assert environment["REQUESTS_CA_BUNDLE"] == "/ca.pem"
    assert [finding.remedy for finding in check_settings(environment)] == ["Did you mean WARREN_REQUIRE_SECOND_FACTOR?"]


def test_defaults(tmp_path: Path) -> None:
    services = resolve(tmp_path, {})
    status, output = run_python({"WARREN_DATA_DIR": str(tmp_path)}, *services["jobs-2"]["healthcheck"]["test"][2:])
    assert status == 1
    assert "No jobs process is running" in output
    code = "from dashboard.settings import *; print(WARREN_HISTORY_HOURS, PUBLIC_URL, DATABASES['default']['HOST'])"
    assert run_python(services["web"]["environment"], "-c", code) == (0, "48 https://warren.example.org postgres\n")


@pytest.mark.timeout(600)
def test_prepare_refuses_an_empty_external_database_while_the_bundled_one_has_data(
    postgres: Postgres, tmp_path: Path
) -> None:
    bundled, external, other = (postgres.create_database() for _ in range(3))

    def build_environment(bundled_url: str = bundled, **variables: str) -> dict[str, str]:
        resolved = resolve(tmp_path, variables)["prepare"]["environment"]
        local = {"postgres://warren:secret@postgres/warren": bundled_url, "redis://redis:6379/0": ""}
        folders = {"WARREN_DATA_DIR": str(tmp_path / "data"), "WARREN_STATIC_DIR": str(tmp_path / "static")}
        return {name: local.get(value, value) for name, value in resolved.items()} | folders

    assert "Sign in" in manage(build_environment(), "prepare")
    switched = build_environment(WARREN_DATABASE_URL=external)
    refusal = manage(switched, "prepare", "--wait", "120", status=1)
    assert "the bundled database has Warren's data" in refusal
    assert "Waiting" not in refusal
    unreachable = build_environment(f"{bundled}_missing", WARREN_DATABASE_URL=external)
    assert "can't check whether the bundled database has data" in manage(unreachable, "prepare", status=1)
    with psycopg.connect(external) as connection:
        assert connection.execute("SELECT tablename FROM pg_tables WHERE schemaname = 'public'").fetchall() == []

    manage(build_environment(), "move-to", external)
    for environment in (switched, unreachable):
        assert "Sign in" not in manage(environment, "prepare")
    assert "Sign in" in manage(build_environment(WARREN_DATABASE_URL=other, WARREN_BUNDLED_DATABASE_URL=""), "prepare")
