"""Runs a benchmark on another version of Warren, to compare both in one run."""

import argparse
import json
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[2]
# Imports `benchmarks` from this checkout, so that both versions are measured the same way, and all other packages from
# the working directory.
_CHILD = """
import importlib, json, sys
root, module, function, arguments = json.load(sys.stdin)
sys.path.insert(0, root)
import benchmarks
del sys.path[0]
print(json.dumps(getattr(importlib.import_module(module), function)(*arguments)))
"""


def add_against_argument(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--against", metavar="FOLDER_OR_REVISION", help="also measure this checkout or git revision")


def list_checkouts(against: str | None, folder: Path) -> dict[str, Path]:
    """Return this checkout and then the baseline, if any, by label. A revision is unpacked under `folder`."""
    # A baseline imports this module too, with its own `tests` package.
    from tests.support.installs.checkouts import install_requirements

    checkouts = {"this version": ROOT}
    if against:
        root = Path(against).resolve() if Path(against).is_dir() else unpack_revision(against, folder / "baseline")
        if not (root / "brokers" / "metrics").is_dir():
            sys.exit(f"{against} is not Warren 1.0 or later.")
        install_requirements(root)
        checkouts[against] = root
    return checkouts


def list_importable_checkouts(against: str | None, folder: Path) -> dict[str, Path]:
    """Like `list_checkouts`, for benchmarks that use `call_in_checkout` and so depend on Warren's module paths."""
    checkouts = list_checkouts(against, folder)
    if not all((root / "brokers" / "detection").is_dir() for root in checkouts.values()):
        sys.exit("This benchmark imports Warren's modules, so --against requires Warren 1.3 or later.")
    return checkouts


def call_in_checkout(root: Path, function: Callable[..., Any], *arguments: object) -> Any:
    """Call a benchmark's function in a new process, on a checkout's code. Arguments and result are passed as JSON."""
    from tests.support.installs.checkouts import get_python

    request = json.dumps([str(ROOT), function.__module__, function.__name__, arguments])
    output = subprocess.check_output([get_python(root), "-c", _CHILD], cwd=root, input=request, text=True)
    return json.loads(output.splitlines()[-1])


def unpack_revision(revision: str, folder: Path) -> Path:
    archive = subprocess.run(["git", "archive", revision], cwd=ROOT, capture_output=True, check=False)
    if archive.returncode:
        sys.exit(f"{revision} is neither a folder nor a git revision: {archive.stderr.decode().strip()}")
    folder.mkdir(parents=True)
    subprocess.run(["tar", "-x", "-C", str(folder)], input=archive.stdout, check=True)
    return folder
