"""The compose files pass every setting on, and the settings take what they pass."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
import yaml

ROOT = Path(__file__).resolve().parents[2]
# Inside a container the port is always the same.
FIXED = {"WARREN_PORT"}


def settings() -> set[str]:
    """Return the names in the table in docs/settings.md."""
    table = (ROOT / "docs/settings.md").read_text()
    return {name for row in re.findall(r"^\|([^|]+)\|", table, re.MULTILINE) for name in re.findall(r"WARREN_\w+", row)}


def environment(file: str) -> dict[str, str]:
    """Return what Warren's containers get."""
    services = yaml.safe_load((ROOT / "docker" / file).read_text())["services"]
    return dict((services.get("warren") or services["web"])["environment"])


@pytest.mark.parametrize("file", ["compose.yaml", "compose.production.yaml"])
def test_every_setting_reaches_the_containers(file: str) -> None:
    in_image = re.findall(r"(WARREN_\w+)=", (ROOT / "docker" / "Dockerfile").read_text())
    assert len(settings()) > 15
    assert settings() - {*environment(file), *in_image} == FIXED


def test_a_setting_that_is_passed_on_empty_has_its_usual_value(tmp_path: Path) -> None:
    passed = {
        name: re.sub(r"\$\{\w+(:-([^}]*)|:\?[^}]*)?\}", lambda found: found[2] or "", str(value))
        for name, value in environment("compose.production.yaml").items()
    }
    passed |= {
        "WARREN_DATA_DIR": str(tmp_path),
        "WARREN_SECRET_KEYS": "",
        "WARREN_DATABASE_URL": "",
        "WARREN_TRUSTED_ORIGINS": "https://warren.example.org:443 https://warren.example.org:8443",
    }
    ask = "from dashboard import settings as s; print(s.WARREN_HISTORY_HOURS, s.PUBLIC_URL, s.CSRF_TRUSTED_ORIGINS[1])"
    done = subprocess.run(
        [sys.executable, "-c", ask],
        cwd=ROOT,
        env={**{name: text for name, text in os.environ.items() if not name.startswith("WARREN_")}, **passed},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.stdout == "48 https://warren.example.org https://warren.example.org:8443\n", done.stderr
