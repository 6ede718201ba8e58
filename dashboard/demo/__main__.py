"""Runs the demo's scripted incident. Usage: `python -m dashboard.demo FOLDER`."""

import importlib
import logging
import os
import sys
from pathlib import Path

import django

if __name__ == "__main__":
    os.environ.setdefault("DJANGO_SETTINGS_MODULE", "dashboard.settings")
    django.setup()
    logging.getLogger("dashboard.demo").setLevel(logging.INFO)
    importlib.import_module("dashboard.demo.incident").run(Path(sys.argv[1]))
