"""Reports shovels and federation links that are down, blocked or restarting over and over."""

from brokers.detection.detector import Detector, Schedule
from brokers.detection.detectors.links.detect import detect_broken_links

DETECTOR = Detector(
    name="links", label="Shovel and federation check", detect=detect_broken_links, schedule=Schedule.URGENT
)
