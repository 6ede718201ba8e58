"""Regenerates the manual's reference pages: `python -m dashboard.reference`."""

import os
from tempfile import TemporaryDirectory

import django

from dashboard.core.config.data_folder import BASE_DIR

with TemporaryDirectory() as data_dir:
    os.environ.update(DJANGO_SETTINGS_MODULE="dashboard.settings", WARREN_DATA_DIR=data_dir)
    django.setup()

    from dashboard.install.reference.pages import PAGES

    for path, render in PAGES.items():
        (BASE_DIR / path).write_text(render())
