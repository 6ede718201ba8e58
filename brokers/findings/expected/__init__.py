"""The faults that users have marked as expected."""
