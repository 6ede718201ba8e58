"""The parts of `test_unattended.py`."""
