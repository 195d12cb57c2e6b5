"""Prints the summed test time of each folder, from nextest's JUnit reports. Usage: test_times.py FILE..."""

import sys
from collections import defaultdict
from xml.etree import ElementTree


def folder(binary: str, test: str) -> str:
    """A crate, or a top-level module of the black-box tests or of the root package."""
    package = binary.split("::")[0]
    if package in ("cluster-tests", "troupemq"):
        return f"{'src/troupemq' if package == 'troupemq' else package}/{test.split('::')[0]}"
    return "src/" + package.removeprefix("troupemq-")


def main(paths: list[str]) -> None:
    seconds: defaultdict[str, list[float]] = defaultdict(list)
    for case in (case for path in paths for case in ElementTree.parse(path).iter("testcase")):
        seconds[folder(case.get("classname", ""), case.get("name", ""))].append(float(case.get("time", "0")))
    print("Test time by folder (tests run in parallel):")
    for name, times in sorted(seconds.items(), key=lambda item: -sum(item[1])):
        print(f"  {name:<32} {sum(times):6.0f} s in {len(times):4} tests, the longest {max(times):.0f} s")


if __name__ == "__main__":
    main(sys.argv[1:])
