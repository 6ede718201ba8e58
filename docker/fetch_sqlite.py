"""Downloads conda-forge's SQLite library for the image: `python fetch_sqlite.py FOLDER`."""

import asyncio
import hashlib
import shutil
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

from rattler import Channel, Client, Subdir
from rattler.package_streaming import download_to_path, extract

# Each platform's packages, with their SHA-256 digests. The Arm build needs ICU.
PACKAGES = {
    "linux-64": {
        "libsqlite-3.53.4-h0737f62_103.conda": "66f4831f4ee3055f0ffe94e01901198cf3601e2c1b4f6b51d05c3f2d8557ce1d",
    },
    "linux-aarch64": {
        "libsqlite-3.53.4-h399dd60_1.conda": "fae75e68e9dbc3c90dcf93d4bae6315f1330c95aaf1404a721e8468266c23475",
        "icu-78.3-py311h3512406_2.conda": "54d921defd947adb58a90e10203d3bfe6c1f209f5f1a1ad2c6a9f7617f2fb59e",
    },
}


def fetch_libraries(platform: str, target: Path) -> None:
    if platform not in PACKAGES:
        sys.exit(f"Can't build the image on {platform}. Use x86-64 or 64-bit Arm, or install Warren with pip.")
    for name, digest in PACKAGES[platform].items():
        with TemporaryDirectory() as folder:
            archive = Path(folder, name)
            url = f"{Channel('conda-forge').base_url}{platform}/{name}"
            asyncio.run(download_to_path(Client(), url, archive))
            if hashlib.sha256(archive.read_bytes()).hexdigest() != digest:
                sys.exit(f"{url} doesn't have the expected SHA-256 digest.")
            extract(archive, Path(folder))
            shutil.copytree(Path(folder, "lib"), target, symlinks=True, dirs_exist_ok=True)


if __name__ == "__main__":
    fetch_libraries(str(Subdir.current()), Path(sys.argv[1]))
