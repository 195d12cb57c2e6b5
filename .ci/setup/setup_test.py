"""Tests the Makefile's tool checks and quick build. The PATH has only fake tools, so nothing is built or installed."""

import os
import re
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
REAL = ("awk", "bash", "make", "cksum", "dirname", "tail", "realpath", "rm", "mkdir", "tee", "ln")
# Refuses a configuration file that names a feature of which the last build had none, one at a time.
PROGRAM = """
[ "$1" = config ] || exit 0
read -r built <built
while read -r feature; do
  case $built in *$feature*) ;; *) echo "error: use a build with the Cargo feature \\`$feature\\`" >&2; exit 2 ;; esac
done <"$3"
"""
FLAGS = 'build.rustflags=["--cfg=troupemq_system_allocator","--cap-lints=allow"]'
BUILD = f"cargo build --profile fast --config {FLAGS} --bin troupemq --no-default-features"


class SetupTest(unittest.TestCase):
    def setUp(self):
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        self.folder = Path(folder.name)
        for name in ("bin", "target/fast"):
            (self.folder / name).mkdir(parents=True)
        (self.folder / "Makefile").symlink_to(ROOT / "Makefile")
        (self.folder / "calls").touch()
        for name in REAL:
            (self.folder / "bin" / name).symlink_to(shutil.which(name))
        self.fake("id", "echo 1000")
        self.fake("uname", "echo Linux")
        self.fake("cc")
        self.fake("cargo", 'echo "$*" >built')
        self.fake("troupemq", PROGRAM, "target/fast")

    def fake(self, name, body="", folder="bin"):
        path = self.folder / folder / name
        path.write_text(f'#!/bin/sh\necho "{name} $*" >>calls\n{body}\n')
        path.chmod(0o755)

    def make(self, *arguments):
        environment = {"PATH": os.fspath(self.folder / "bin")}
        return subprocess.run(["make", "-s", *arguments], cwd=self.folder, env=environment, capture_output=True, text=True, check=False)

    def calls(self, start):
        return [line for line in (self.folder / "calls").read_text().splitlines() if line.startswith(start)]

    def missing(self, *arguments):
        result = self.make(*arguments)
        self.assertNotEqual(result.returncode, 0)
        self.assertEqual(self.calls("cargo"), [])
        [names] = re.findall(r"Missing tools: (.*)", result.stderr)
        return names.split()

    def test_help_shows_six_targets_first_and_each_other_once_under_a_heading(self):
        output = self.make().stdout
        first, *sections = output.split("\n\n")
        self.assertEqual(re.findall(r"  make (\S+)", first), ["run", "cluster", "build", "check", "test", "bench"])
        for section in sections:
            self.assertRegex(section, r"^\w.*\n  make ")
        described = re.findall(r"^([a-z-]+):.*## ", (ROOT / "Makefile").read_text(), re.MULTILINE)
        self.assertCountEqual(re.findall(r"  make (\S+)", output), described)

    def test_check_builds_one_crate(self):
        self.fake("c++")
        self.fake("perl")
        for crate, package in (("core", "troupemq-core"), ("troupemq", "troupemq"), ("root", "troupemq")):
            self.assertEqual(self.make("check", f"CRATE={crate}").returncode, 0)
            self.assertIn(f"cargo nextest run -p {package} ", self.calls("cargo")[-1])
        self.assertEqual(self.calls("cargo build"), [])

    def test_run_builds_no_optional_feature_and_needs_no_perl_or_cpp(self):
        self.assertEqual(self.make("run").returncode, 0)
        self.assertEqual(self.calls("cargo"), [BUILD])
        self.assertEqual(self.calls("troupemq"), ["troupemq start --data data"])

    def test_all_means_the_default_features_and_an_error_names_each(self):
        default = re.findall(r"\w+", re.search(r"^default = (.*)", (ROOT / "Cargo.toml").read_text(), re.MULTILINE)[1])
        self.fake("c++")
        self.fake("perl")
        self.make("run", "FEATURES=all")
        self.assertEqual(self.calls("cargo"), [f"{BUILD} --features {','.join(default)}"])
        files = [file for crate in ("connectors", "kubemq") for file in (ROOT / "src" / crate).rglob("*.rs")]
        code = "".join(line for file in files for line in file.read_text().splitlines() if not line.lstrip().startswith("//"))
        self.assertLessEqual(set(default), set(re.findall(r"feature `(\w+)`", code)))

    def test_run_adds_the_features_that_the_configuration_needs(self):
        (self.folder / "my config.xml").write_text("mongodb\ngrpc\n")
        self.assertEqual(self.make("run", "CONFIG=my config.xml", "FEATURES=postgresql").returncode, 0)
        self.assertEqual(self.calls("cargo")[-1], f"{BUILD} --features postgresql,mongodb,grpc")
        self.assertEqual(self.calls("troupemq start"), ["troupemq start --data data --config my config.xml"])

    def test_bad_arguments_are_refused_before_the_build(self):
        self.assertIn("no feature 'kafak'", self.make("run", "FEATURES=grpc,kafak").stderr)
        self.assertIn("no file absent.xml", self.make("run", "CONFIG=absent.xml").stderr)
        self.assertEqual(self.calls("cargo"), [])

    def test_another_system_is_refused_before_the_build(self) -> None:
        self.fake("uname", "echo Darwin")
        for target in ("run", "cluster", "build", "image", "test", "sim"):
            self.assertRegex(self.make(target).stderr, "needs Linux.*docker compose up --build")
        self.assertEqual(self.calls("cargo"), [])
        self.assertIn("k8s/try.sh", self.make("--dry-run", "try-kubernetes").stdout)
        self.assertEqual(self.make().returncode, 0)

    def test_cargo_refuses_another_system_before_the_build(self) -> None:
        command = ["cargo", "tree", "--offline", "--target", "aarch64-apple-darwin"]
        environment = {name: value for name, value in os.environ.items() if not name.endswith("RUSTFLAGS")}
        result = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, check=False)
        self.assertRegex(result.stderr, "Unrecognized option.*needs Linux.*docker compose up --build")

    def test_the_image_has_the_console_only_for_compose(self) -> None:
        """Runs the Dockerfile's build step on the files that .dockerignore admits."""
        source = self.folder / "source"
        for name in re.findall(r"^!(?!src$)(.*)", (ROOT / ".dockerignore").read_text(), re.MULTILINE):
            (source / name).parent.mkdir(parents=True, exist_ok=True)
            (source / name).symlink_to(ROOT / name)
        self.fake("rsync", 'shift $(($# - 2)); mkdir -p "$2"; cp -RL "$1." "$2"')
        self.fake("cargo", "mkdir -p target/fast; cp /bin/true target/fast/troupemq")
        self.fake("strip", 'cp "$3" "$2"')
        for config, expected in (("trial", "trial.xml"), ("", "config.xml"), ("postgresql", "config.xml")):
            root = self.folder / f"root-{config}"
            environment = {"PATH": f"{self.folder}/bin:/usr/bin:/bin", "BUILD": "quick", "CONFIG": config}
            command = [source / "config/container/build.sh", self.folder / "cache", root]
            subprocess.run(command, cwd=self.folder, env=environment, check=True)
            self.assertEqual((root / "opt/hivemq/conf/config.xml").read_text(), (ROOT / "config/container" / expected).read_text())
        builds = re.findall(r"^cargo .*", (self.folder / "cache/Linux/calls").read_text(), re.MULTILINE)
        self.assertEqual(builds, [BUILD, BUILD, f"{BUILD} --features postgresql"])

    def test_one_message_names_all_missing_tools(self):
        self.fake("perl", "exit 2")
        self.assertEqual(self.missing("build"), ["c++", "perl"])
        self.assertEqual(self.missing("run", "FEATURES=kafka"), ["c++", "perl"])
        self.assertLessEqual({"c++", "perl", "python3", "python3-venv", "git", "chromium"}, set(self.missing("test-all")))

    def test_the_first_tier_needs_only_a_c_compiler_and_python(self) -> None:
        self.assertEqual(self.missing("test"), ["python3"])
        self.assertEqual(self.missing("test", "FEATURES=all"), ["c++", "perl", "python3"])
        self.assertIn("only `all`", self.make("test", "FEATURES=kafka").stderr)

    def test_only_archives_and_benchmarks_wait_for_fat_lto(self) -> None:
        for target, is_fat in (("build", False), ("image", False), ("dist", True), ("bench-cluster", True)):
            commands = self.make("--dry-run", target).stdout
            self.assertEqual("cargo build --profile fat-lto" in commands, is_fat, target)
            self.assertEqual("release" in commands, not is_fat, target)

    def test_root_installs_missing_packages_with_one_command(self):
        self.fake("id", "echo 0")
        self.fake("apt-get", '[ "$1" = update ] || { ln -s cc bin/c++; ln -s cc bin/perl; }')
        self.assertEqual(self.make("build").returncode, 0)
        self.assertEqual(self.calls("apt-get install"), ["apt-get install -y -q --no-install-recommends g++ perl"])
        self.assertEqual(self.calls("cargo"), ["cargo build --release --bin troupemq"])

    def test_a_tool_is_found_in_a_folder_that_apt_has_just_created(self):
        self.fake("id", "echo 0")
        self.fake("apt-get", '[ "$1" = update ] || { mkdir -p postgresql/15/bin; ln bin/cc postgresql/15/bin/initdb; }')
        result = self.make("test-commands", "TEST_COMMANDS=initdb:postgresql", "POSTGRESQL_ROOT=postgresql")
        self.assertEqual(result.returncode, 0, result.stderr)
        self.assertEqual(self.calls("apt-get install"), ["apt-get install -y -q --no-install-recommends postgresql"])

    def test_a_failed_or_ineffective_installation_stops_the_build(self):
        self.fake("id", "echo 0")
        for status in (100, 0):
            self.fake("apt-get", f"exit {status}")
            self.assertEqual(self.missing("build"), ["c++", "perl"])

    def test_nothing_is_installed_without_cargo(self):
        self.fake("id", "echo 0")
        self.fake("apt-get")
        self.assertEqual(self.missing("build", "CARGO=absent"), ["cargo", "c++", "perl"])
        self.assertEqual(self.calls("apt-get"), [])

    def test_node_comes_from_conda_forge_only_if_it_is_too_old(self):
        self.fake("micromamba")
        self.fake("npm")
        for version, installations in (("v26.0.0", 0), ("v28.1.0", 0), ("v24.11.1", 1)):
            self.fake("node", f"echo {version}")
            self.assertEqual(self.make("test-node").returncode, 0)
            self.assertEqual(len(self.calls("micromamba")), installations)

    def test_a_failed_download_skips_its_tests_except_in_ci(self):
        self.fake("micromamba", "exit 1")
        self.assertEqual(self.make("test-peers").returncode, 0)
        self.assertIn("mongod", (self.folder / ".peers/mongodb.skipped").read_text())
        self.assertNotEqual(self.make("test-peers", "CI=true").returncode, 0)


if __name__ == "__main__":
    unittest.main()
