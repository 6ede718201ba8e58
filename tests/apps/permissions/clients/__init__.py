"""Clients that work continuously, and take their error paths once the file `FAIL` exists in `APP_DIRECTORY`."""
