from django.db import migrations


class Migration(migrations.Migration):
    dependencies = [("access", "0009_plan_connection_check"), ("health", "0006_move_silences")]

    operations = [migrations.DeleteModel("AcceptedRisk")]
