"""What an alert rule is: its schema, the objects that it selects, and how it is saved."""
