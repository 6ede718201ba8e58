"""Writes the sample data of a release, and reads it back."""
