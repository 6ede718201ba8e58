"""The judge notices the faults that the soak looks for."""

from tests.soak.unattended.judge import judge_notifications, judge_processes


def test_leak_fails_but_warming_up_passes() -> None:
    samples = [
        {
            "process": name,
            "pid": int(name == "worker" and minute > 2),
            "memory_mb": 150 + min(minute, 40),
            "threads": 8,
            "files": minute // 4 if name == "web" else 20,
        }
        for minute in range(120)
        for name in ("supervisor", "web", "worker", "jobs")
    ]
    [failure] = [verdict.text for verdict in judge_processes(samples) if not verdict.passed]
    assert failure.startswith("web files")


def test_missing_repeated_and_unexpected_notifications_fail() -> None:
    incidents = [{"subject": subject, "at_s": 0} for subject in ("once", "twice", "never")]
    notifications = [
        {"rule": "Rule", "title": queue, "objects": [{"name": queue}], "status": status, "at_s": 1}
        for queue in ("once", "twice", "twice", "unexpected")
        for status in ("firing", "resolved")
    ]
    assert [verdict.passed for verdict in judge_notifications(incidents, notifications)] == [True, False, False, False]
