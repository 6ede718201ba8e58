"""Runs a management command with less startup and exit time than Django's `execute_from_command_line`."""

import gc
import os

from django.core.management import BaseCommand, ManagementUtility


class CommandRunner(ManagementUtility):
    """Pauses garbage collection until the command is imported, because imports leave almost no garbage."""

    def execute(self) -> None:
        # NumPy would start a busy-waiting thread for each core.
        os.environ.setdefault("OPENBLAS_NUM_THREADS", "1")
        gc.disable()
        try:
            super().execute()
        finally:
            gc.enable()

    def fetch_command(self, subcommand: str) -> BaseCommand:
        command = super().fetch_command(subcommand)
        # Later collections, including those at exit, skip frozen objects.
        gc.freeze()
        gc.enable()
        return command
