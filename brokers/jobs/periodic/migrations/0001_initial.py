from django.db import migrations, models


class Migration(migrations.Migration):

    initial = True

    dependencies = [
    ]

    operations = [
        migrations.CreateModel(
            name='TaskStatus',
            fields=[
                ('id', models.BigAutoField(auto_created=True, primary_key=True, serialize=False, verbose_name='ID')),
                ('name', models.CharField(max_length=200)),
                ('broker_id', models.BigIntegerField(default=0)),
                ('succeeded_ms', models.BigIntegerField(null=True)),
                ('failed_ms', models.BigIntegerField(null=True)),
                ('error', models.TextField(blank=True, default='')),
                ('failing_since_ms', models.BigIntegerField(null=True)),
                ('failures', models.PositiveIntegerField(default=0)),
                ('claim', models.CharField(blank=True, default='', max_length=16)),
                ('claimed_until_ms', models.BigIntegerField(default=0)),
            ],
            options={
                'constraints': [models.UniqueConstraint(fields=('name', 'broker_id'), name='one_status_per_task')],
            },
        ),
    ]
