"""Records the current checkout as a release: `python -m tests.releases.record COMMIT`."""

import argparse
import io
import json
import lzma
import shutil
import tarfile
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.releases.catalog import COMMIT, DATA, FOLDER, format_names
from tests.releases.installation import Installation
from tests.support.servers.postgres import MISSING, find_binaries, make_cluster


def main() -> None:
    parser = argparse.ArgumentParser(description="Record this checkout's public names and sample data.")
    parser.add_argument("commit", help="the abbreviated commit hash, which names the new folder")
    commit = parser.parse_args().commit
    if not COMMIT.fullmatch(commit):
        parser.error(f"{commit} is not a commit hash.")
    if (FOLDER / commit).exists():
        parser.error(f"{commit} is already recorded.")
    if find_binaries() is None:
        parser.error(MISSING)
    with TemporaryDirectory() as temporary:
        scratch = Path(temporary)
        release = scratch / commit
        release.mkdir()
        record_names(release, scratch)
        record_data(release, scratch)
        shutil.move(release, FOLDER)


def record_names(release: Path, scratch: Path) -> None:
    installation = Installation(scratch / "names", "")
    installation.manage("migrate", "--skip-checks")
    for interface, names in installation.call("names:list_public_names").items():
        (release / f"{interface}.txt").write_text(format_names(names))


def record_data(release: Path, scratch: Path) -> None:
    postgres = make_cluster()
    try:
        files = _record_engine("sqlite", "", scratch)
        files |= _record_engine("postgresql", postgres.create_database(), scratch)
    finally:
        postgres.remove()
    with tarfile.open(release / DATA, "w:xz", preset=6 | lzma.PRESET_EXTREME) as archive:
        for name, content in files.items():
            member = tarfile.TarInfo(name)
            member.size = len(content)
            archive.addfile(member, io.BytesIO(content))


def _record_engine(engine: str, database_url: str, scratch: Path) -> dict[str, bytes]:
    installation = Installation(scratch / engine, database_url)
    installation.manage("migrate", "--skip-checks")
    files = {
        "credentials.json": json.dumps(installation.call("sample.database:write_sample")).encode(),
        "expected.json": json.dumps(installation.call("sample.database:read_sample")).encode(),
        "database": installation.export_database(),
    }
    installation.manage("backup", str(scratch / "backup"))
    files["backup"] = (scratch / "backup").read_bytes()
    return {f"{engine}/{name}": content for name, content in files.items()}


if __name__ == "__main__":
    main()
