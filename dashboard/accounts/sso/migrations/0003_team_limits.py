from django.db import migrations, models


class Migration(migrations.Migration):

    dependencies = [
        ('registry', '0013_protocols'),
        ('sso', '0002_track_refreshes'),
        ('teams', '0007_drop_stored_selections'),
    ]

    operations = [
        migrations.RemoveConstraint(
            model_name='groupmapping',
            name='mapping_has_role_or_team',
        ),
        migrations.AddConstraint(
            model_name='groupmapping',
            constraint=models.CheckConstraint(condition=models.Q(models.Q(('role__in', ['', 'operator']), ('team__isnull', False)), models.Q(models.Q(('role', ''), _negated=True), ('team', None)), _connector='OR'), name='mapping_has_role_or_team'),
        ),
    ]
