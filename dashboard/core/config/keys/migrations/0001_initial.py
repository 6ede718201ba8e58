from django.db import migrations, models


class Migration(migrations.Migration):

    initial = True

    dependencies = [
    ]

    operations = [
        migrations.CreateModel(
            name='ProcessKeys',
            fields=[
                ('process', models.CharField(max_length=300, primary_key=True, serialize=False)),
                ('fingerprints', models.JSONField()),
                ('seen_ms', models.BigIntegerField()),
            ],
        ),
        migrations.CreateModel(
            name='RequiredKey',
            fields=[
                ('fingerprint', models.CharField(max_length=16, primary_key=True, serialize=False)),
            ],
        ),
    ]
