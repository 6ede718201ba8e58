"""Adds the rules that mask credentials and card numbers. `dashboard.install.empty_database` adds them too."""

from django.db import migrations

RULES = (
    *(("detector", name) for name in ("card", "token", "url_password")),
    *(
        ("field", name)
        for name in (
            *("*password", "pwd", "passwd", "passphrase", "*secret", "secret_id", "*token", "credential"),
            *("*api_key", "access_key", "secret_key", "private_key", "signing_key", "encryption_key", "key_pem"),
            *("authorization", "cookie", '"pass"', "db_pass", "smtp_pass"),
            *("*card_number", "cvv", "cvc", "security_code"),
        )
    ),
)


def add_rules(apps, schema_editor):
    model = apps.get_model("content", "MaskingRule")
    rules = model.objects.using(schema_editor.connection.alias)
    existing = set(rules.values_list("kind", "pattern"))
    rules.bulk_create(model(kind=kind, pattern=pattern) for kind, pattern in RULES if (kind, pattern) not in existing)


class Migration(migrations.Migration):
    dependencies = [("content", "0006_replay_choices")]

    operations = [migrations.RunPython(add_rules, migrations.RunPython.noop)]
