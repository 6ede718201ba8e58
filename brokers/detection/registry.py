"""The list of detectors: every module or package in `detectors/` defines one as `DETECTOR`."""

from collections.abc import Mapping
from functools import cache
from importlib import import_module
from pkgutil import iter_modules

from django.core.exceptions import ImproperlyConfigured

from brokers.detection import detectors
from brokers.detection.detector import Detector, Schedule
from brokers.findings.finding import Finding
from brokers.findings.models import Source


@cache
def get_detectors() -> Mapping[str, Detector]:
    """Return all detectors by name."""
    found: dict[str, Detector] = {}
    for module in iter_modules(detectors.__path__, f"{detectors.__name__}."):
        detector: Detector = import_module(module.name).DETECTOR
        if any(detector.name == other.name or detector.label == other.label for other in found.values()):
            message = f"{module.name} reuses the name or label of another detector."
            raise ImproperlyConfigured(message)
        found[detector.name] = detector
    return found


def list_detectors(schedule: Schedule) -> list[Detector]:
    return [detector for detector in get_detectors().values() if detector.schedule is schedule]


def get_source(finding: Finding) -> Source:
    detector = get_detectors().get(finding.detector)
    return detector.source if detector else Source.HEALTH
