"""Adds the new recommended field names to installations that have most of the earlier ones."""

from django.db import migrations

EARLIER = (
    *("*password", "*secret", "*token", "*api_key", "authorization", "cookie"),
    *("*email", "*email_address", "*phone", "*phone_number"),
    *("first_name", "last_name", "full_name", "date_of_birth", "birth_date", "street*", "*ssn"),
    *("*card_number", "card_holder*", "cvv", "cvc", "*iban"),
)
ADDED = (
    *("pwd", "passwd", "passphrase", "credential", "private_key", "secret_key", "secret_id", "access_key"),
    *("signing_key", "encryption_key", "surname", "given_name", "middle_name", "family_name", "dob", "birthday"),
    *("address_line", '"*address[12]"', '"line[12]"'),
)


def add_rules(apps, schema_editor):
    model = apps.get_model("content", "MaskingRule")
    rules = model.objects.using(schema_editor.connection.alias)
    if rules.filter(kind="field", pattern__in=EARLIER).count() * 2 > len(EARLIER):
        rules.bulk_create([model(kind="field", pattern=pattern) for pattern in ADDED], ignore_conflicts=True)


class Migration(migrations.Migration):
    dependencies = [("content", "0002_failure_mappings")]

    operations = [migrations.RunPython(add_rules, migrations.RunPython.noop)]
