"""Runs the tests of this folder whose names contain one of the arguments, or all. Use `make test-kubernetes`."""

import os
import sys
import time
import unittest
from pathlib import Path
from typing import Any

from kube import CONTROL, IMAGE, KUBECONFIG, LOCAL, PROGRAM, run
from release import ReleaseTest


class Result(unittest.TextTestResult):
    """Prints each test's duration, and the pods and their logs after a failure."""

    def startTest(self, test: unittest.TestCase) -> None:
        super().startTest(test)
        self.started = time.monotonic()

    def stopTest(self, test: unittest.TestCase) -> None:
        super().stopTest(test)
        print(f"    {time.monotonic() - self.started:.0f} s", flush=True)

    def getDescription(self, test: unittest.TestCase) -> str:
        return test.id()

    def addFailure(self, test: unittest.TestCase, error: Any) -> None:
        super().addFailure(test, error)
        self.describe(test, self.failures[-1][1])

    def addError(self, test: unittest.TestCase, error: Any) -> None:
        super().addError(test, error)
        self.describe(test, self.errors[-1][1])

    def describe(self, test: unittest.TestCase, traceback: str) -> None:
        print(traceback, test.release.describe() if isinstance(test, ReleaseTest) else "", flush=True)


def main() -> int:
    if not KUBECONFIG or ":" not in IMAGE.rpartition("/")[2]:
        sys.exit("run.py: name a cluster and an image with a tag: make test-kubernetes KUBECONFIG=FILE IMAGE=REPOSITORY:TAG")
    if LOCAL:
        os.environ["PATH"] = f"{os.environ['TROUPEMQ_LOCAL_PACKAGES']}/conda/bin:{os.environ['PATH']}"
        run(CONTROL, "image", PROGRAM, IMAGE)
    print(f"Context {run('kubectl', 'config', 'current-context').strip()}, helm {run('helm', 'version', '--short').strip()}")
    loader = unittest.TestLoader()
    loader.testNamePatterns = [f"*{word}*" for word in sys.argv[1:]] or None
    tests = loader.discover(str(Path(__file__).parent), pattern="*_test.py")
    result = unittest.TextTestRunner(sys.stdout, verbosity=2, resultclass=Result).run(tests)
    ran = result.testsRun - len(result.skipped)
    print(f"Tests on Kubernetes: {ran} ran, {len(result.skipped)} skipped")
    return 0 if ran and result.wasSuccessful() else 1


if __name__ == "__main__":
    sys.exit(main())
