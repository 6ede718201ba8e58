"""The shared form fields and the field template."""

from pytest_django.asserts import assertInHTML

from dashboard.core.forms import fields
from dashboard.core.forms.base import Form


class Sample(Form):
    note = fields.Text("Note", "A <hint>", max_length=5)
    queue = fields.Name("Queue")
    password = fields.Secret("Password", kept=True)
    key = fields.Secret("Key", rows=3)
    rate = fields.WholeNumber("Rate", "Per second")
    share = fields.Number("Share")
    kind = fields.Choice("Type", choices=[("a", "A")])
    durable = fields.Checkbox("Durable", "Survives a restart")


def test_values_are_parsed():
    form = Sample({"note": " a\x00 ", "queue": " q ", "password": " p ", "rate": " 1,000 ", "share": "1,000.5"})
    assert form.is_valid()
    assert form.cleaned_data == {
        "note": "a",
        "queue": " q ",
        "password": " p ",
        "key": "",
        "rate": 1000,
        "share": 1000.5,
        "kind": "",
        "durable": False,
    }


def test_invalid_numbers_are_errors():
    for text in ("1,5", "1,00", "many", "nan", "inf", "9" * 5000):
        assert set(Sample({"rate": text, "share": text}).errors) == {"rate", "share"}, text


def test_secrets_are_never_rendered():
    secrets = {"password": "s3cret", "key": "s3cret"}
    for form in (Sample(secrets), Sample(initial=secrets)):
        assert "s3cret" not in "".join(field.as_field_group() for field in form)


def test_an_error_replaces_the_hint():
    form = Sample({"rate": "x", "durable": "1"})
    form.add_errors({"rate": "Too fast.", "other": "No such broker."})
    rate = form["rate"].as_field_group()
    assertInHTML(
        '<input type="text" name="rate" value="x" class="input" id="f-rate" autocomplete="off" '
        'autocapitalize="none" spellcheck="false" aria-invalid="true" aria-describedby="f-rate-e">',
        rate,
    )
    assert 'id="f-rate-e"' in rate
    assert "Enter a number, such as" in rate
    assert "Per second" not in rate
    assert "Too fast." not in rate
    assert form.non_field_errors() == ["No such broker."]
    assertInHTML('<span class="hint" id="f-note-h">A &lt;hint&gt;</span>', form["note"].as_field_group())
    assertInHTML(
        '<input type="checkbox" name="durable" value="1" id="f-durable" aria-describedby="f-durable-h" checked>',
        form["durable"].as_field_group(),
    )
    assert 'class="select"' in form["kind"].as_field_group()
