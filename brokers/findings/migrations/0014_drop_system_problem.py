from django.db import migrations


class Migration(migrations.Migration):
    dependencies = [("problems", "0013_move_system_problems")]

    operations = [migrations.DeleteModel("SystemProblem")]
