"""Every URL name used in a template exists, even in parts that no other test renders."""

import re
from pathlib import Path

from django.urls import get_resolver


def test_every_url_name_in_templates_exists() -> None:
    namespaces = get_resolver().namespace_dict
    names = {
        name
        for template in (Path(__file__).parents[2] / "templates").rglob("*.html")
        for name in re.findall(r"""\{% (?:url|link) ["'](\w+):(\w+)["'][ %\n]""", template.read_text())
    }
    assert len(names) > 50
    assert [name for name in names if name[1] not in namespaces[name[0]][1].reverse_dict] == []
