"""What an administrator does with one vhost's dead letters, through Warren's API and dialogs."""

from collections import Counter
from typing import Any
from urllib.parse import urlencode

from tests.messages.replays.dialogs import Dialog
from tests.soak.conservation.storage.queues import BASE_SIZE, DEAD
from tests.soak.kills.warren import ENDED, Warren
from tests.support.waiting import wait_until

WAIT_S = 180


class User:
    def __init__(self, warren: Warren, vhost: str) -> None:
        # How often the ledgers listed each message as in doubt.
        self.in_doubt: Counter[int] = Counter()
        self.rule_id: int | None = None
        self._warren = warren
        self._vhost = vhost
        self._place = {"broker_id": warren.broker_id, "vhost": vhost, "queue": DEAD}

    def start_collecting(self) -> None:
        rule = {"mode": "collect", "queues": [{"vhost": self._vhost, "queue": DEAD}], "allow_policy": True}
        self.rule_id = self._post("automatic-scans/rules", self._place | rule)["id"]

    def stop_collecting(self, *, put_back: bool = False) -> None:
        self._warren.call_api("DELETE", f"automatic-scans/rules/{self.rule_id}?put_back={put_back}", seconds=30)
        self.rule_id = None

    def replay(self, **options: Any) -> None:
        """A rate limit frees the job's slot, so that all operations can run at once."""
        options |= self._place | {"rate": 150}
        preview = self._post("replays", options | {"dry_run": True})
        assert self._post("replays", options | {"confirmation": preview["confirmation"]})["keeps_undo"]

    def delete(self, **fields: str) -> None:
        query = urlencode({"vhost": self._vhost, "name": DEAD, **fields})
        url = f"{self._warren.url}/brokers/{self._warren.broker_id}/dead-letters/delete?{query}"
        earlier = self.list_jobs()
        dialog = Dialog(self._warren.browser, url).submit(do="try", **fields)
        dialog = dialog.submit(do="start", typed=DEAD, **fields)
        assert len(self.list_jobs()) > len(earlier), dialog.text

    def put_back(self, job_id: int) -> None:
        self._post(f"replays/{job_id}/put-back", {})

    def list_jobs(self) -> list[tuple[int, str, str]]:
        """Return each job's ID, state and status, oldest first."""
        sql = "SELECT id, state, sentence FROM jobs_job WHERE kind = 'replay' AND source LIKE ? ORDER BY id"
        return self._warren.query_database(sql, f"%{self._vhost}%")

    @property
    def job_id(self) -> int:
        return self.list_jobs()[-1][0]

    def finish_job(self) -> None:
        """Wait for the last job, and follow Warren's advice on its messages in doubt."""
        job_id = self.job_id
        wait_until(self._has_job_ended, WAIT_S, "the job ends")
        job = self._warren.call_api("GET", f"replays/{job_id}")
        if job["is_put_back"] and job["state"] == "failed" and "Free up disk space" in job["sentence"]:
            self.put_back(job["undo_of"])
            self.finish_job()
            return
        assert job["state"] == "done", job
        if not job["counts"]["in_doubt"]:
            return
        lines = self._warren.fetch_ledger(job_id)
        self.in_doubt.update(int(line["size"]) - BASE_SIZE for line in lines if line["outcome"] == "in_doubt")
        for group in self._warren.call_api("GET", f"replays/{job_id}/doubts")["groups"]:
            self._post(f"replays/{job_id}/settle", {"again": group["again"], "lines": group["lines"]})
            self.finish_job()

    def cancel_job(self) -> None:
        self._post(f"replays/{self.job_id}/cancel", {})
        wait_until(self._has_job_ended, WAIT_S, "the job is canceled")

    def resume_if_paused(self) -> None:
        """Only a lack of space may pause a job."""
        job_id, state, status = self.list_jobs()[-1]
        if state == "paused":
            assert "space" in status, status
            self._post(f"replays/{job_id}/resume", {})

    def _has_job_ended(self) -> bool:
        self.resume_if_paused()
        return self.list_jobs()[-1][1] in ENDED

    def _post(self, path: str, body: dict[str, Any]) -> Any:
        return self._warren.call_api("POST", path, json=body, seconds=30)
