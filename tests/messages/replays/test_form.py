"""The form that starts a replay."""

from urllib.parse import urlencode

from django.http import QueryDict

from dashboard.messages.api.new_replay_schemas import Filters
from dashboard.messages.forms.replay import ReplayForm
from tests.support.cases import all_cases


def submit(**values: str) -> ReplayForm:
    return ReplayForm(QueryDict(urlencode({"vhost": "/", "name": "dlq", **values})))


def test_form_and_api_share_the_same_filter_limit() -> None:
    limit = Filters.model_json_schema()["properties"]["text"]["maxLength"]
    assert f'maxlength="{limit}"' in str(submit()["text"])
    assert submit(text="x" * limit).is_valid()
    assert list(submit(text="x" * (limit + 1)).errors) == ["text"]


def test_names_keep_their_spaces() -> None:
    form = submit(name=" dlq ", to="queue", to_queue=" work ", first=" 1,000 ")
    assert form.is_valid()
    spec = form.to_spec()
    assert spec.target is not None
    assert (spec.queue, spec.target.queue, spec.first) == (" dlq ", " work ", 1000)


@all_cases(("name", "value"), [("first", "0"), ("first", "1,5"), ("canary", "9" * 20), ("rate", "nan"), ("rate", "0")])
def test_an_invalid_number_is_reported_at_its_field(name: str, value: str) -> None:
    assert list(submit(**{name: value}).errors) == [name]
