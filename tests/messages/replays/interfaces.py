"""Replays a queue with no options through each interface, and waits until the job has stopped."""

from contextlib import suppress

from django.core.management import call_command

from brokers.jobs.models import Job, JobState
from dashboard.accounts.tokens import create_token
from dashboard.integrations.cli.main import run_command_if_remote
from tests.integrations.mcp.test_acting_tools import extract_confirmation_code
from tests.integrations.mcp.test_read_tools import Assistant
from tests.messages.replays.dialogs import open_replay_dialog
from tests.support.waiting import wait_until
from tests.support.warren.pages import signed_in


class Interfaces:
    """Every method requires the `worker` fixture, and returns the job."""

    def __init__(self, api, broker, vhost):
        self._api = api
        self._broker = broker
        self._vhost = vhost

    def replay_in_dialog(self):
        open_replay_dialog(signed_in(self._api.user), self._broker, self._vhost).submit(do="start")
        return wait_for_latest_job()

    def replay_by_api(self, queue="dead", **target):
        body = {"broker_id": self._broker.pk, "vhost": self._vhost, "queue": queue, **target}
        response = self._api.call("POST", "/replays", body)
        assert response.status_code == 201, response.text
        return wait_for_latest_job()

    def replay_by_local_command(self):
        with suppress(SystemExit):
            call_command("replay", self._broker.name, self._vhost, "dead")
        return wait_for_latest_job()

    def replay_by_remote_command(self):
        """Requires WARREN_URL."""
        run_command_if_remote(["replay", self._broker.name, self._vhost, "dead", "--token", self._api.token])
        return wait_for_latest_job()

    def replay_by_mcp(self):
        """Return None if the preview says that nothing would be sent."""
        assistant = Assistant(create_token(self._api.user, "assistant", assistants_act=True)[0])
        source = {"broker": self._broker.name, "vhost": self._vhost, "queue": "dead"}
        preview = assistant.ask("replay_messages", **source)
        if "would send no messages" in preview:
            return None
        assistant.ask("replay_messages", **source, confirm=extract_confirmation_code(preview))
        return wait_for_latest_job()


def wait_for_latest_job():
    job = Job.objects.latest("pk")

    def has_stopped():
        job.refresh_from_db()
        return job.state not in {JobState.QUEUED, JobState.RUNNING}

    wait_until(has_stopped, 60, "the job stops", lambda: f"{job.detail} {job.progress}")
    return job
