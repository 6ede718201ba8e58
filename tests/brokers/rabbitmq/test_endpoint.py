"""Tests for parsing management URLs as users type and paste them."""

import hypothesis
import hypothesis.strategies as st
import pytest

from brokers.rabbitmq.connect.typed_urls import complete_management_url
from brokers.rabbitmq.endpoint import Endpoint, parse_http_url, split_url_list, strip_credentials
from brokers.rabbitmq.errors import BadEndpointError
from tests.support.cases import all_cases


def parse(typed: str) -> Endpoint:
    return Endpoint(*parse_http_url(typed))


@all_cases(
    ("typed", "url"),
    [
        ("http://rabbit", "http://rabbit:15672"),
        ("http://rabbit:15672/", "http://rabbit:15672"),
        ("  http://rabbit:80/#/queues  ", "http://rabbit:80"),
        ("https://rabbit", "https://rabbit"),
        ("https://rabbit/prefix/api/", "https://rabbit/prefix"),
        ("http://rabbit/prefix", "http://rabbit/prefix"),
        ("http://[::1]:15672", "http://[::1]:15672"),
        ("HTTP://Rabbit:1", "http://rabbit:1"),
    ],
)
def test_pasted_urls_are_normalized(typed: str, url: str) -> None:
    assert parse(typed).management_url == url


@all_cases(
    ("typed", "url"),
    [
        ("rabbit:15672", "http://rabbit:15672"),
        ("rabbit:15671", "https://rabbit:15671"),
        ("rabbit:8080", "https://rabbit:8080"),
        ("rabbit", "https://rabbit"),
        ("localhost", "http://localhost:15672"),
        ("localhost.example", "https://localhost.example"),
        ("[::1]:8080", "http://[::1]:8080"),
        ("rabbit.example/mq/#/queues/%2F/a", "https://rabbit.example/mq"),
        ("https://rabbit:15672/#/nodes/rabbit@one", "https://rabbit:15672"),
        ("http://rabbit:1/index.html#/", "http://rabbit:1"),
        ("http://rabbit:1/api/index.html", "http://rabbit:1"),
    ],
)
def test_typed_urls_are_completed(typed: str, url: str) -> None:
    assert parse(complete_management_url(typed)).management_url == url


@all_cases("typed", ["", "http:/rabbit", "http//rabbit", "amqp://rabbit", "rabbit:port", "not a host", "[::1"])
def test_completion_does_not_make_a_mistyped_url_valid(typed: str) -> None:
    with pytest.raises(BadEndpointError):
        parse(complete_management_url(typed))


def test_credentials_are_split_from_the_url() -> None:
    endpoint = parse("http://us%40er:p%2Fw%3A@rabbit:1/x")
    assert (endpoint.username, endpoint.password) == ("us@er", "p/w:")
    assert endpoint.management_url == "http://rabbit:1/x"
    with pytest.raises(BadEndpointError, match="contains credentials"):
        Endpoint("http://a:b@rabbit:1")


@all_cases(
    ("typed", "words"),
    [
        ("", "is empty"),
        ("rabbit:15672", "must start with http"),
        ("amqp://rabbit", "is an AMQP URL"),
        ("ftp://rabbit", "must start with http"),
        ("http://", "has no host"),
        ("http://rabbit:99999", "the port is not a number"),
        ("http://rabbit:0", "must not be 0"),
        ("http://rab bit", "invalid host name"),
        ("http://rabbit..example", "invalid host name"),
        ("http://rabbit/?x=1", "must not contain a query"),
        ("http://[::1", "is not an IPv6 address"),
        ("http://rabbit/a<b", "an invalid character"),
    ],
)
def test_invalid_url_has_a_specific_error(typed: str, words: str) -> None:
    with pytest.raises(BadEndpointError) as raised:
        parse(typed)
    assert words in raised.value.detail
    assert raised.value.remedy


@all_cases("char", ["#", "/", "?", " ", "[", "]", "\\", "\t"])
@all_cases("password", ["18098{}wint3r", "op3n{}wint3r", "wint3r{}", "{}wint3r", "a@1{}wint3r"])
def test_error_does_not_reveal_an_unencoded_password(char: str, password: str) -> None:
    typed = f"http://watch:{password.format(char)}@127.0.0.1:18001#depot"
    with pytest.raises(BadEndpointError, match="percent-encoded") as raised:
        parse(typed)
    assert "Percent-encode the password" in raised.value.remedy
    assert not any(part in get_url_or_error(typed) for part in ("18098", "op3n", "wint3r"))


def test_url_fragment_may_contain_an_at_sign() -> None:
    endpoint = parse("http://watch:pw@rabbit:15672#ops@berlin")
    assert (endpoint.management_url, endpoint.password) == ("http://rabbit:15672", "pw")


@all_cases(
    ("typed", "password"),
    [
        ("http://watch:half%@rabbit:1", "half%"),
        ("http://watch:a@b:c@rabbit:1", "a@b:c"),
        ("http://watch:18098%23Winter@rabbit:1#depot", "18098#Winter"),
        ("http://watch:pw@rabbit:1/#/queues/%2F/a%40b", "pw"),
        ("http://watch:^<{pw}>@rabbit:1", "^<{pw}>"),
    ],
)
def test_unambiguous_passwords_are_accepted(typed: str, password: str) -> None:
    endpoint = parse(typed)
    assert (endpoint.management_url, endpoint.password) == ("http://rabbit:1", password)


@all_cases("typed", ["http://watch%3Awint3r%40rabbit:1", "http://wat<ch;wint3r", "http://watch:wint3r"])
def test_error_for_a_malformed_url_hides_the_password(typed: str) -> None:
    assert "wint3r" not in get_url_or_error(typed)


def test_space_in_password_does_not_split_the_url() -> None:
    text = "http://one:1 http://watch:12 34 5@two:1\nhttp://three:1 four:1"
    assert split_url_list(text) == ["http://one:1", "http://watch:12 34 5@two:1", "http://three:1", "four:1"]
    assert strip_credentials(text) == "http://one:1\nhttp://two:1\nhttp://three:1\nfour:1"
    assert strip_credentials("") == ""


def get_url_or_error(text: str) -> str:
    """Return the parsed URL, or the full text of the error."""
    try:
        return parse_http_url(text)[0]
    except BadEndpointError as error:
        return f"{error!r}{error.remedy}{error.__dict__}"


@hypothesis.given(st.text(max_size=40))
def test_arbitrary_input_never_reveals_the_password(typed: str) -> None:
    for text in (typed, f"http://{typed}", f"http://user:s3cret-pw@{typed}"):
        assert "s3cret-pw" not in get_url_or_error(text)


@hypothesis.given(
    st.from_regex(r"https?://[a-z0-9.-]{1,20}(:[1-9][0-9]{0,3})?(/[a-z0-9%._-]{0,8}){0,3}", fullmatch=True)
)
def test_url_normalization_is_idempotent(typed: str) -> None:
    url = get_url_or_error(typed)
    assert get_url_or_error(url) == url or not url.startswith("http")
