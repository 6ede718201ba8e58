"""Tests of definitions: comparing, importing, exporting and backups."""
