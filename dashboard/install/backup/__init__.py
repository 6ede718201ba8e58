"""Backs up and restores Warren's database, and moves it to PostgreSQL.

All three operations copy tables with the `rows` module. A backup is an SQLite file, whose format is defined in the
`contents` module. It has the schema of the Warren version that wrote it, so an older backup is migrated when it is
restored.
"""
