from django.db import migrations


class Migration(migrations.Migration):
    dependencies = [("letters", "0051_group_silence"), ("health", "0006_move_silences")]

    operations = [migrations.RemoveField("failuregroup", "silenced")]
