"""Tests that beat schedules the task that cleans up after killed processes."""

from dashboard.celery import app


def test_all_scheduled_tasks_are_registered(monkeypatch):
    monkeypatch.setenv("CELERY_SKIP_CHECKS", "1")
    app.loader.import_default_modules()
    tasks = {entry["task"] for entry in app.conf.beat_schedule.values()}
    assert "brokers.messages.reading.lock_cleanup.release_abandoned_locks" in tasks
    assert tasks <= set(app.tasks)
