"""The tags that pages are built from: slots, escaping and pager links."""

import html
import re

import pytest
from django.core.paginator import Paginator
from django.template import Engine, RequestContext, Template
from django.test import RequestFactory


def render(source: str, url: str = "/", **values: object) -> str:
    context = RequestContext(RequestFactory().get(url), values)
    # The site's context processors need a session and a database.
    return Template(source, engine=Engine(builtins=["dashboard.core.tags.components"])).render(context)


def test_nested_component_does_not_get_its_parents_content() -> None:
    page = render(
        '{% card "Outer" %}{% slot "note" %}<b>A</b>{% endslot %}{% card "Inner" %}{% endcard %}'
        '{% slot "actions" %}B{% endslot %}{% endcard %}'
    )
    assert re.findall('<header class="card__h">(.*?)</header>', page) == [
        '<h2>Outer</h2><span class="t3"><b>A</b></span><div class="row push">B</div>',
        "<h2>Inner</h2>",
    ]


@pytest.mark.parametrize(
    "source",
    [
        "{% card name note=name data_key=name %}{% endcard %}",
        '{% card %}{% slot "title" %}<bdi>{{ name }}</bdi>{% endslot %}{% endcard %}',
        "{% page_header name summary=name %}{% endpage_header %}",
        '{% table name name %}{% slot "columns" %}{% column name tip=name %}{% endslot %}{% endtable %}',
        '{% tabs name %}{% tab name "a" "a" %}{{ name }}{% endtab %}{% endtabs %}',
        '{% dialog name method="post" action=name %}{% enddialog %}',
    ],
)
def test_names_are_escaped_once(source: str) -> None:
    page = render(source, name='"><i>&')
    assert "&quot;&gt;&lt;i&gt;&amp;" in page
    assert "<i>" not in page
    assert "&amp;lt;" not in page


def test_card_renders_zero_instead_of_omitting_it() -> None:
    assert '<span class="t3">0</span>' in render('{% card "Tokens" note=0 %}{% endcard %}')


def test_pager_links_keep_the_filters() -> None:
    def links(arguments: str, url: str, **values: object) -> list[tuple[str, str]]:
        page = render(f"{{% pager {arguments} %}}{{% endpager %}}", url, **values)
        return re.findall(r'href="([^"]*)">(\w+)', html.unescape(page))

    pages = Paginator(range(3), 1)
    assert links("page=page", "/?q=a%26b", page=pages.page(1)) == [("?q=a%26b&page=2", "Next")]
    assert links("page=page", "/?page=3", page=pages.page(3)) == [("?page=2", "Previous")]
    assert links('9 5 by="after before" dated=True', "/?who=a&before=10") == [
        ("?who=a&after=9", "Newer"),
        ("?who=a&before=5", "Older"),
    ]
    assert render("{% pager None None %}{% endpager %}") == ""
