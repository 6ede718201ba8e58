"""Reports queues whose steady traffic stopped beside an event that explains it."""

from brokers.detection.detector import Detector, Schedule
from brokers.detection.detectors.stopped_traffic.detect import detect_stopped_traffic

DETECTOR = Detector(
    name="stopped_traffic", label="Stopped traffic check", detect=detect_stopped_traffic, schedule=Schedule.URGENT
)
