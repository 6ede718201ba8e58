"""The wheel is complete and runs outside the checkout."""

import os
import subprocess
import sys
import sysconfig
import venv
import zipfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.waiting import scale_timeout

# Building and starting are slow on a busy machine.
pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]
ROOT = Path(__file__).resolve().parents[3]


@pytest.fixture(scope="module")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("wheel")
    run([sys.executable, "-m", "pip", "wheel", "--quiet", "--no-deps", "--wheel-dir", str(folder), str(ROOT)])
    return next(folder.glob("warren-*.whl"))


@pytest.fixture(scope="module")
def installed(wheel: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Install the wheel in a new virtualenv that shares this one's dependencies, and return its `warren` command."""
    folder = tmp_path_factory.mktemp("environment")
    venv.create(folder, with_pip=False)
    site_packages = next(folder.glob("lib/python*/site-packages"))
    (site_packages / "borrowed.pth").write_text(sysconfig.get_path("purelib") + "\n")
    python = folder / "bin" / "python"
    run([sys.executable, "-m", "pip", "--python", str(python), "install", "--quiet", "--no-deps", str(wheel)])
    return folder / "bin" / "warren"


def run(command: list[str], home: Path | None = None) -> str:
    environment = {name: value for name, value in os.environ.items() if not name.startswith(("WARREN_", "DJANGO_"))}
    if home is not None:
        environment["HOME"] = str(home)
    done = subprocess.run(
        command, cwd=home, env=environment, capture_output=True, text=True, timeout=scale_timeout(300), check=False
    )
    assert done.returncode == 0, f"{' '.join(command)}:\n{done.stdout}{done.stderr}"
    return done.stdout


def sources(folder: str) -> Iterator[str]:
    for path in (ROOT / folder).rglob("*"):
        if path.is_file() and "__pycache__" not in path.parts:
            yield str(path.relative_to(ROOT))


def test_wheel_contains_exactly_the_expected_files(wheel: Path) -> None:
    packed = {name for name in zipfile.ZipFile(wheel).namelist() if ".dist-info/" not in name}
    expected = {*sources("dashboard"), *sources("brokers")}
    expected |= {f"dashboard/files/{name}" for folder in ("templates", "static") for name in sources(folder)}
    manual = {name for name in packed if name.startswith("dashboard/files/site/")}
    assert packed - manual == expected
    assert {"dashboard/files/site/index.html", "dashboard/files/site/search/search_index.json"} <= manual
    assert "brokers/registry/migrations/0001_initial.py" in packed


def test_installed_package_stores_data_in_the_home_folder(installed: Path, tmp_path: Path) -> None:
    listed = run([str(installed), "--help"], home=tmp_path)
    assert {"up", "demo", "prepare", "doctor", "token"} <= {line.split()[0] for line in listed.splitlines() if line}
    # This check would report a missing static files folder.
    assert "no issues" in run([str(installed), "check"], home=tmp_path)
    assert (tmp_path / ".local" / "share" / "warren" / "secret-keys").is_file()
