"""Runs a tier of the tests, and reports the guarantees and normative statements that it proved.

usage: tier.py first|rest|all [OPTIONS OF THE BUILD]

  first  `make test`: most unit tests, MQTT's conformance, the releases' fixtures and the first test of each guarantee
  rest   `make test-rest`: the other tests. Its report also counts the results that `first` has left.
  all    `make test-all`: both in one run

The Makefile builds the tests first, and passes the same options of Cargo, so that nothing is built again.
It sets CARGO, TROUPEMQ_BIN, and SECOND_TIER_CRATES: the packages whose unit tests are in the second tier.
"""

import os
import re
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

SOURCE = Path(__file__).resolve().parent.parent / "cluster-tests"
TARGET = Path("target")
RESULTS = TARGET / "test-results"
JUNIT = TARGET / "nextest/default/junit.xml"
# The tests leave notes in these folders, for the summary.
NOTES = ("conformance", "faults", "containers", "skipped")
CARGO = shlex.split(os.environ.get("CARGO", "cargo"))
BUILD = ["--workspace", *sys.argv[2:]]
SECOND_TIER_CRATES = os.environ.get("SECOND_TIER_CRATES", "").split()

# The first tier has the black-box tests with one of these in their name. The last two select the releases' fixtures.
SUBJECTS = ("harness::", "mqtt::conformance::", "_of_commit_", "_of_protocol_12_")
SIMULATOR = "src/troupemq/sim/"


def first_tests_of_guarantees() -> list[str]:
    """Each as `path::function`. An entry that begins with `second tier` has none."""
    guarantees = (SOURCE / "harness/evidence/guarantees.txt").read_text()
    return re.findall(r"^[^#\s].*\n(?:#.*\n)*    (\S+::\S+)", guarantees, re.MULTILINE)


def cited_tests() -> list[tuple[str, str]]:
    """The first tier's black-box and simulator tests beyond SUBJECTS, each as its module and its function."""
    cited = first_tests_of_guarantees()
    for statements in (SOURCE / "mqtt/conformance").glob("statements_*.txt"):
        proofs = re.findall(r"^    test: (\S+)", statements.read_text(), re.MULTILINE)
        cited += [test for test in proofs if "/interop/" not in test]
    tests = set()
    for path, function in (test.split("::") for test in cited):
        if path.startswith(("cluster-tests/", SIMULATOR)):
            file = path.removeprefix("cluster-tests/").removeprefix("src/troupemq/")
            tests.add((file.removesuffix(".rs").removesuffix("/mod").replace("/", "::"), function))
    return sorted(tests)


def nextest_filter(tier: str) -> str:
    packages = " | ".join(f"package({name})" for name in ("cluster-tests", *SECOND_TIER_CRATES))
    first = " | ".join(
        [
            f"not ({packages} | package(troupemq) & test(/^sim::/))",
            *(f"test(~{subject})" for subject in SUBJECTS),
            *(f"test(/^{module}::(.*::)?{function}$/)" for module, function in cited_tests()),
        ]
    )
    return {"first": first, "rest": f"not ({first})", "all": "all()"}[tier]


def cargo_test_arguments(tier: str) -> list[list[str]]:
    """`cargo test` has no filter expressions, so a tier takes two runs, and the second tier repeats the unit tests."""
    names = [*SUBJECTS, *(f"::{function}" for _, function in cited_tests())]
    skips = [f"--skip={name}" for name in names]
    targets = ["--lib", *(f"--test={file.stem}" for file in SOURCE.parent.glob("src/*/tests/*.rs"))]
    return {
        "first": [[*targets, "--", "--skip=sim::"], ["--lib", "--test=cluster-tests", "--", *names]],
        "rest": [["--lib", "--", *skips], ["--test=cluster-tests", "--", *skips]],
        "all": [["--"]],
    }[tier]


def run_nextest(tier: str) -> int:
    JUNIT.unlink(missing_ok=True)
    status = subprocess.call([*CARGO, "nextest", "run", *BUILD, "-E", nextest_filter(tier)])
    if JUNIT.exists():
        JUNIT.rename(RESULTS / f"{tier}.xml")
    return status


def run_cargo_test(tier: str) -> int:
    status = 0
    with (RESULTS / f"{tier}.txt").open("wb") as results:
        for arguments in cargo_test_arguments(tier):
            command = [*CARGO, "test", *BUILD, "--no-fail-fast", *arguments, "--skip=::slow::"]
            with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
                for line in process.stdout or ():
                    results.write(line)
                    print(line.decode(errors="replace"), end="", flush=True)
            status = status or process.returncode
    return status


def report(tier: str) -> int:
    test = "harness::evidence::" + ("report_the_first_tier" if tier == "first" else "report")
    command = [*CARGO, "test", "-q", *BUILD, "--test", "cluster-tests", "--", "--ignored", "--nocapture", "--exact", test]
    return subprocess.call(command, env={**os.environ, "TROUPEMQ_RESULTS": str(RESULTS.resolve())})


def main(tier: str) -> int:
    if tier != "rest":
        for folder in (RESULTS, *(TARGET / name for name in NOTES)):
            shutil.rmtree(folder, ignore_errors=True)
        RESULTS.mkdir(parents=True)
    elif not any(RESULTS.glob("first.*")):
        sys.exit("make test-rest completes a run of `make test`. Run that first, or run `make test-all`.")
    has_nextest = subprocess.run([*CARGO, "nextest", "--version"], capture_output=True, check=False).returncode == 0
    status = run_nextest(tier) if has_nextest else run_cargo_test(tier)
    # After a failure too, because it shows what is left unproved.
    return report(tier) or status


if __name__ == "__main__":
    if sys.argv[1:2] not in (["first"], ["rest"], ["all"]):
        sys.exit(__doc__)
    sys.exit(main(sys.argv[1]))
