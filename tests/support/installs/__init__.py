"""Installs the programs that tests need."""
