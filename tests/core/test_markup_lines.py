"""The `make lint` rules that keep templates, scripts and style sheets reviewable line by line."""

import pytest

from tests.support.guards.markup_lines import find_markup_errors


@pytest.mark.parametrize(
    ("suffix", "source", "found"),
    [
        (".js", "x" * 121, [(1, "121 characters")]),
        (".css", ".a { color: red; }\n.b { color: red; gap: 0; }", [(2, "2 declarations")]),
        (".css", '/* One; two. */\n.a::after { content: "a; b"; }', []),
        (".html", "<ul>\n  <li><b>One</b></li>\n</ul>", [(2, "2 elements")]),
        (".html", "<p>\n  Read <b>this</b> <i>now</i>, <a href=\"{% url 'a' %}\">{% bdi name %}</a>\n</p>", []),
        (".html", "<p>\n  {% if a %}\n    A\n    {% endif %}\n</p>", [(4, "{% endif %} doesn't stand under line 2")]),
        (".html", "{% if a %}\n  <p>\n{% endif %}", [(3, "{% endif %} closes p of line 2")]),
        (".html", "{% if a %}\n  {% if b %}B{% endif %}", [(1, "if is never closed")]),
        (".html", "<b>A</b> \n<i>B</i>", [(1, "trailing whitespace")]),
        (".html", '<td>\n  <a href="a">A</a><a href="b">B</a>\n</td>', []),
        (".html", '  {% include "' + "x" * 120 + '" %}', []),
        (".html", "{% icon a %}" + "x" * 100 + "{% icon b %}", [(1, "124 characters")]),
        (".html", '{% include "a.html"\n  with b=c %}', [(1, "line break in a Django tag")]),
        (".html", '<b\n    data-tip="One\n    two">A</b>', [(2, "line break in a tooltip")]),
        (".html", "<bdi>{{ name }}</bdi>", [(1, "use {% bdi name %} or |escape_bidi")]),
        (".html", "<bdi>\n  {{ a|escape_bidi }}\n  {{b}}\n</bdi>", [(3, "use {% bdi b %} or |escape_bidi")]),
        (".html", "<bdi>{{ a|escape_bidi|add:b }}</bdi>", [(1, "use {% bdi a|escape_bidi|add:b %} or |escape_bidi")]),
        (".html", '<bdi class="{{ css }}">{{ name|escape_bidi }}</bdi> {{ count }}', []),
        (".html", '<section\n    class="wide card{% if a == "b" %} on{% endif %}"></section>', [(1, "use {% card %}")]),
        (".html", '<div>\n  <header class="card__h"></header>\n</div>', [(2, "use {% card %}")]),
        (".html", '<table class="tbl tbl--wrap"></table>', [(1, "use {% table %}")]),
        (".html", '<header class="ph"></header>', [(1, "use {% page_header %}")]),
        (".html", '<nav class="tabs"></nav>', [(1, "use {% tabs %}")]),
        (".html", '<a rel="next" href="?page=2">Next</a>', [(1, "use {% pager %}")]),
        (".html", "<dialog></dialog>", [(1, "use {% dialog %}")]),
        (".html", '<summary class="card__h">TLS</summary>\n<p class="card__b tbl__x">Text</p>', []),
    ],
)
def test_lint_errors_include_the_line_number(suffix: str, source: str, found: list[tuple[int, str]]) -> None:
    assert find_markup_errors(suffix, source) == found
