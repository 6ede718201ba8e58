"""Templates compile, and the tags that escape names and trim whitespace work."""

import re

import pytest
from django.template import Context, Template
from django.template.loader import get_template

from dashboard.core.config.data_folder import FILES_DIR
from tests.support.warren.pages import normalize_html


def render(source: str, **context: object) -> str:
    return Template(source).render(Context(context))


@pytest.mark.parametrize("source", ["{% bdi name %}", "<bdi>{{ name|escape_bidi }}</bdi>"])
def test_names_have_bidi_controls_and_html_escaped(source: str) -> None:
    assert render(source, name="invoice\u202egpj.exe") == "<bdi>invoice[U+202E]gpj.exe</bdi>"
    assert render(source, name="<b>") == "<bdi>&lt;b&gt;</bdi>"
    assert render(source, name=1000) == "<bdi>1000</bdi>"


def test_trim_removes_only_the_surrounding_whitespace() -> None:
    assert render("({% trim %}\n  <b>{{ a }}</b>\n  b\n{% endtrim %})", a="<") == "(<b>&lt;</b>\n  b)"


def test_blank_slot_is_empty() -> None:
    assert render('{% card %}\n  {% slot "title" %}\n  {% endslot %}\n{% endcard %}') == render(
        "{% card %}{% endcard %}"
    )


def test_line_breaks_stay_out_of_attributes() -> None:
    assert 'href="/a"' in render('{% tab "A" "a" "b" %}\n  /a\n{% endtab %}')
    assert 'aria-label="A B"' in render('{% card %}{% slot "title" %}\n  A\n  B\n{% endslot %}{% endcard %}')


@pytest.mark.parametrize(
    ("html", "normalized"),
    [
        ("<ul>\n  <li>\n    One\n    two\n  </li>\n</ul>\n", "<ul><li>One two</li></ul>"),
        ('<p>Go\n  <a\n      href="/">\n    home\n  </a>\n</p>', '<p>Go <a href="/">home</a></p>'),
        ("<b>\n  1\n</b>, <i>2</i>\n.", "<b>1</b> , <i>2</i> ."),
        ("<b>1</b><i>2</i>", "<b>1</b><i>2</i>"),
        ("<div>\n<pre>a\n  b</pre>\n</div>", "<div><pre>a\n  b</pre></div>"),
    ],
)
def test_normalized_html_keeps_visible_spacing(html: str, normalized: str) -> None:
    assert normalize_html(html) == normalized


def test_every_template_compiles_and_its_includes_exist() -> None:
    folder = FILES_DIR / "templates"
    for path in folder.rglob("*.html"):
        source = get_template(path.relative_to(folder).as_posix()).template.source
        for name in re.findall(r'{% include "([^"]+)"', source):
            assert get_template(name), f"{path} includes {name}"


def test_polls_merge_their_response() -> None:
    for file in (FILES_DIR / "templates").rglob("*.html"):
        source = file.read_text()
        assert "hx-preserve" not in source, f"{file}: a refresh keeps only elements with data-keep"
        for tag in re.findall(r"<[^<>]*hx-get[^<>]*>", source):
            if re.search(r'hx-trigger="[^"]*(every |load delay)', tag):
                assert re.search(r'hx-swap="(inner|outer)Morph"', tag), f"{file}: {tag}"
