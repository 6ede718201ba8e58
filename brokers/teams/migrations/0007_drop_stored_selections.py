from django.db import migrations


class Migration(migrations.Migration):

    dependencies = [
        ('teams', '0006_convert_selections'),
    ]

    operations = [
        migrations.RemoveField(
            model_name='team',
            name='stored_selections',
        ),
    ]
