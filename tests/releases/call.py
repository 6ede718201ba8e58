"""The child process of `Installation.call`."""

import gc
import json
import sys
from pkgutil import resolve_name

import django
import msgspec

if __name__ == "__main__":
    # Migrations create many objects. With the default threshold, collecting them takes a fifth of the time.
    gc.set_threshold(200_000)
    django.setup()
    function = resolve_name(f"tests.releases.{sys.argv[1]}")
    # msgspec encodes NaN as null, and dates and bytes as text.
    sys.stdout.buffer.write(msgspec.json.encode(function(*json.loads(sys.argv[2]))))
