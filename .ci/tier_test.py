"""Tests .ci/run and the Makefile's tiers of tests. Cargo is a script, so nothing is built or installed."""

import os
import re
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

import tier

ROOT = Path(__file__).resolve().parents[1]
# A call fails if it matches the regular expression in FAILING.
CARGO = """#!/bin/sh
echo "$*" >>calls
case "$*" in
  "nextest run"*)
    mkdir -p target/nextest/default
    echo '<testsuite><testcase classname="troupemq-core" name="a" time="2"/></testsuite>' >target/nextest/default/junit.xml ;;
  *--ignored*) echo "report of" $(ls "$TROUPEMQ_RESULTS") ;;
  test*) echo "test a ... ok" ;;
esac
mkdir -p target/conformance target/faults target/containers
touch target/conformance/1.txt
! echo "$*" | grep -Eq -e "$FAILING"
"""
# The real Makefile, without the targets that install or lint.
MAKE = """#!/bin/sh
[ "$1" != lint-quick ] || exit "$LINT_STATUS"
exec {make} -o build-tools -o test-basics -o test-needs "$@"
"""


class TierTest(unittest.TestCase):
    def setUp(self) -> None:
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        self.folder = Path(folder.name)
        (self.folder / "Makefile").symlink_to(ROOT / "Makefile")
        for name in ("bin", ".ci"):
            (self.folder / name).mkdir()
        for name in (".ci/run", ".ci/test_times.py"):
            shutil.copy(ROOT / name, self.folder / name)
        for name, text in (("cargo", CARGO), ("make", MAKE.format(make=shutil.which("make")))):
            (self.folder / "bin" / name).write_text(text)
            (self.folder / "bin" / name).chmod(0o755)

    def call(self, *command: str, failing: str = "^$", lint_status: str = "0") -> subprocess.CompletedProcess[str]:
        (self.folder / "calls").write_text("")
        environment = {"PATH": f"{self.folder}/bin:{os.environ['PATH']}", "FAILING": failing, "LINT_STATUS": lint_status}
        return subprocess.run(command, cwd=self.folder, env=environment, capture_output=True, text=True, check=False)

    def filters(self) -> list[str]:
        return re.findall(r"^nextest run --workspace .*-E (.*)", (self.folder / "calls").read_text(), re.MULTILINE)

    def test_ci_runs_the_first_tier_and_then_its_complement_and_reports_both(self) -> None:
        for arguments in ([], ["--no-lints"]):
            result = self.call(".ci/run", *arguments)
            self.assertEqual(result.returncode, 0, result.stderr)
            first, rest = self.filters()
            self.assertEqual(rest, f"not ({first})")
            self.assertEqual(re.findall("report of (.*)", result.stdout), ["first.xml", "first.xml rest.xml"])
            self.assertRegex(result.stdout, r"src/core +4 s in +2 tests")

    def builds(self) -> set[str]:
        """The options that select packages and features, for each different call of Cargo."""
        calls = re.findall(r"^.*--workspace.*", (self.folder / "calls").read_text(), re.MULTILINE)
        return {" ".join(re.findall(r"--workspace|--[a-z-]*features|--exclude \S+", call)) for call in calls}

    def test_both_tiers_share_one_build_with_every_feature(self) -> None:
        for command in ([".ci/run"], ["make", "test-all"]):
            for failing in ("^$", "^nextest"):
                self.assertEqual(self.call(*command, failing=failing).returncode, 0)
                self.assertEqual(self.builds(), {"--workspace"})

    def test_the_first_tier_alone_has_a_smaller_build_that_holds_the_first_test_of_each_guarantee(self) -> None:
        for failing in ("^$", "^nextest"):
            self.assertEqual(self.call("make", "test", failing=failing).returncode, 0)
            [build] = self.builds()
            self.assertIn("--no-default-features", build)
        left_out = tuple(f"src/{crate}/" for crate in re.findall(r"--exclude troupemq-(\S+)", build))
        self.assertIn("src/connectors/", left_out)
        self.assertEqual([test for test in tier.first_tests_of_guarantees() if test.startswith(left_out)], [])
        packages = subprocess.check_output(["cargo", "tree", "--locked", "--prefix=none", *build.split()], cwd=ROOT, text=True)
        self.assertIn("\nopenraft ", packages)
        self.assertEqual(re.findall(r"^(?:openssl-sys|rdkafka|mongodb|tokio-postgres|tonic) ", packages, re.MULTILINE), [])

    def test_ci_fails_with_the_build_either_tier_either_report_or_the_lints(self) -> None:
        for failing in ("^build", "-E not .package", "-E not .not", "::report_the_first_tier$", "::report$"):
            self.assertNotEqual(self.call(".ci/run", failing=failing).returncode, 0, failing)
        self.assertNotEqual(self.call(".ci/run", lint_status="1").returncode, 0)

    def test_the_first_tier_ends_with_what_it_left_out(self) -> None:
        self.assertRegex(self.call("make", "test").stdout, r"Left out: .*\n.*\n.*make test-all.*\n$")

    def test_all_tests_run_together_and_earlier_results_do_not_count(self) -> None:
        self.call("make", "test")
        self.assertIn("report of all.xml\n", self.call("make", "test-all").stdout)
        self.assertEqual(self.filters(), ["all()"])

    def test_the_rest_needs_the_results_of_the_first_tier(self) -> None:
        self.assertIn("Run that first", self.call("make", "test-rest").stderr)
        self.assertEqual(self.filters(), [])

    def test_cargo_test_stands_in_for_nextest(self) -> None:
        result = self.call(".ci/run", failing="^nextest")
        self.assertEqual(result.returncode, 0, result.stderr)
        self.assertEqual((self.folder / "target/test-results/rest.txt").read_text(), 2 * "test a ... ok\n")
        self.assertNotEqual(self.call("make", "test", failing="^nextest|must_agree").returncode, 0)

    def test_the_first_tier_has_no_third_party_client(self) -> None:
        modules = {module for module, _ in tier.cited_tests()}
        self.assertLessEqual({"sim::tests::sim_test", "mqtt::conformance::transitions", "mqtt::delivery::order"}, modules)
        self.assertEqual([module for module in modules if "interop" in module], [])


class CompilerTest(unittest.TestCase):
    def added(self, arguments: str) -> str:
        """What .ci/rustc adds to these arguments."""
        command = [str(ROOT / ".ci/rustc"), "echo", *arguments.split()]
        return subprocess.check_output(command, env={"PATH": os.environ["PATH"]}, text=True).strip().removeprefix(arguments)

    def test_assertions_and_overflow_checks_stay_on(self) -> None:
        source = "pub fn f(a: u8) -> u8 { debug_assert!(a > 0); a + 1 }"
        for level in ("", " -C opt-level=2 -C debug-assertions=on"):
            with tempfile.TemporaryDirectory() as folder:
                arguments = f"- --crate-type lib --emit=dep-info,link --emit=mir=- --out-dir {folder}{level}"
                command = ["rustc", *(arguments + self.added(arguments)).split()]
                code = subprocess.check_output(command, input=source, cwd=ROOT, text=True)
            self.assertIn("assertion failed: a > 0", code)
            self.assertIn("which would overflow", code)

    def test_no_crate_gains_assertions_and_incremental_builds_are_unchanged(self) -> None:
        for options in ("-C debug-assertions=off", "-C opt-level=3", "-C incremental=folder"):
            self.assertEqual(self.added(f"--emit=dep-info,link {options}"), "", options)

    def test_c_libraries_get_their_options_without_a_variable_that_cargo_tracks(self) -> None:
        with tempfile.TemporaryDirectory() as folder:
            compiler = Path(folder, "cc")
            compiler.write_text('#!/bin/sh\necho "$*"\n')
            compiler.chmod(0o755)
            for name, package, file, added in (
                ("cc", "aws-lc-sys", "aws-lc/crypto/fipsmodule/bcm.c", "-g0"),
                ("cc", "aws-lc-sys", "aws-lc/crypto/x509/x509.c", "-O0 -g0"),
                ("cc", "tikv-jemalloc-sys", "src/arena.c", "-g0"),
                ("gcc", "rdkafka-sys", "rdkafka.c", "-O0 -g0"),
            ):
                environment = {"PATH": f"/absent:{ROOT}/.ci/path:{folder}", "CARGO_PKG_NAME": package}
                self.assertEqual(subprocess.check_output([name, "-O2", file], env=environment, text=True), f"-O2 {file} {added}\n")


if __name__ == "__main__":
    unittest.main()
