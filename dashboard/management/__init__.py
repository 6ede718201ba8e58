"""The commands of `warren` and `manage.py`."""
