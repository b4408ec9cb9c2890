"""Decides whether the system tests that failed may run once more."""
import os
import re
import xml.etree.ElementTree

MOST = 3
NEVER = re.compile(r"a sanitizer reported|the agent process ended \(signal (4|6|7|8|11)\)")


def allowed(results):
    """True if, by pytest's results file, only a few tests failed, all of them marked `speed`, and
    none in a fixture, by a crash or by a sanitizer's report."""
    if not os.path.exists(results):
        return False
    root = xml.etree.ElementTree.parse(results).getroot()
    failed = root.findall(".//testcase[failure]")
    return 1 <= len(failed) <= MOST and root.find(".//error") is None and all(
        case.find("properties/property[@name='speed']") is not None
        and not NEVER.search(case.findtext("failure")) for case in failed)
