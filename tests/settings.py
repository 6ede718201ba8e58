"""Test settings: Warren's own, with a data folder and database file private to this process.

Tests ignore the environment's WARREN_* variables and never write to the checkout's `var/`. If WARREN_TEST_DATABASE_URL
is set, they run on that server instead, in a database that they create and drop.
"""

import atexit
import gc
import os
import shutil
import tempfile
from pathlib import Path

# With the default threshold, collecting garbage takes a noticeable part of the imports and of a run.
gc.set_threshold(200_000)

_TESTS_OWN = ("WARREN_TEST_",)
for _name in [name for name in os.environ if name.startswith("WARREN_") and not name.startswith(_TESTS_OWN)]:
    del os.environ[_name]
_folder = Path(tempfile.mkdtemp(prefix=f"warren-tests-{os.environ.get('PYTEST_XDIST_WORKER', 'main')}-"))
atexit.register(shutil.rmtree, _folder, ignore_errors=True)
os.environ["WARREN_DATA_DIR"] = str(_folder)
_other_database = os.environ.get("WARREN_TEST_DATABASE_URL", "")
if _other_database:
    os.environ["WARREN_DATABASE_URL"] = _other_database

from dashboard.settings import *  # noqa: E402, F403
from dashboard.settings import DATABASES, LOGGING, STATIC_ROOT, STORAGES  # noqa: E402

if _other_database:
    DATABASES["default"]["TEST"] = {"NAME": f"test_{DATABASES['default']['NAME']}"}
else:
    # Use a file, because threads can't share an in-memory database the way they share the real one.
    DATABASES["default"]["TEST"] = {"NAME": str(_folder / "test.sqlite3")}
# Tests need no collected static files, but WhiteNoise warns if the folder is missing.
STATIC_ROOT.mkdir()
STORAGES["staticfiles"]["BACKEND"] = "django.contrib.staticfiles.storage.StaticFilesStorage"
PASSWORD_HASHERS = ["django.contrib.auth.hashers.MD5PasswordHasher"]
# pika logs every step of every connection, which would bury the output of a failed test.
LOGGING["loggers"]["pika"] = {"level": "WARNING"}
