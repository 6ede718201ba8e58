"""The manual states a bound for every table, or the reason why it has none."""

import re
from pathlib import Path

from django.apps import apps

PAGE = Path(__file__).parents[2] / "docs" / "reference" / "tables.md"


def test_every_table_is_listed_once_with_a_bound_or_a_reason() -> None:
    cells = re.findall(r"^\| \w[^|]+ \| \w[^|]+ \| (`.+`) \|$", PAGE.read_text(), re.MULTILINE)
    listed = re.findall(r"`(\w+)`", " ".join(cells))
    tables = [model._meta.db_table for model in apps.get_models(include_auto_created=True)]
    assert sorted(listed) == sorted([*tables, "django_migrations"])
