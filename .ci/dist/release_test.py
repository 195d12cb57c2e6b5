"""Runs `make release` in a temporary repository with copies of the versioned files."""

import os
import re
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

from release import CHART, LOCATIONS, ROOT, WORKSPACE, read_version

CURRENT = read_version("Cargo.toml", WORKSPACE)
NEXT = "100.10.0"
VERSIONED = {name for name, _ in LOCATIONS}
OLDER_SECTION = "\n## 0.0.1 - 2020-01-01\n\nAn older change.\n"
# The caller's git and make settings must not reach the temporary repository.
ENVIRONMENT = {"PATH": os.environ["PATH"], "GIT_CONFIG_GLOBAL": os.devnull, "GIT_CONFIG_NOSYSTEM": "1"}


class Platforms(unittest.TestCase):
    def test_the_archive_and_the_image_are_built_for_arm64_with_large_pages(self) -> None:
        workflow = (ROOT / ".github/workflows/release.yml").read_text()
        for job in ("archive", "image"):
            self.assertIn("{arch: arm64, runner: ubuntu-26.04-arm}", workflow.split(f"\n  {job}:\n")[1].split("steps:")[0])
        self.assertIn('imagetools create --tag "$image" "$image-amd64" "$image-arm64"', workflow)
        self.assertIn('AARCH64_UNKNOWN_LINUX_GNU_JEMALLOC_SYS_WITH_LG_PAGE = "16"', (ROOT / ".cargo/config.toml").read_text())
        self.assertIn("\n!.cargo\n", (ROOT / ".dockerignore").read_text())


class Release(unittest.TestCase):
    def setUp(self) -> None:
        self.root = Path(tempfile.mkdtemp(prefix="troupemq-release-"))
        self.addCleanup(shutil.rmtree, self.root)
        for name in [*VERSIONED, "Makefile", ".ci/dist/release.py"]:
            (self.root / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / name, self.root / name)
        self.git("init", "--initial-branch=main")
        self.git("config", "user.name", "Test")
        self.git("config", "user.email", "test@example.com")
        # The real changelog has no Unreleased section just after a release.
        self.commit("CHANGELOG.md", f"# Changelog\n\n## Unreleased\n\nA change.\n{OLDER_SECTION}")

    def test_a_release_sets_the_version_commits_and_tags(self) -> None:
        result = self.release(NEXT)
        self.assertEqual(result.returncode, 0, result.stderr)
        self.assertIn(f"git push --atomic origin main v{NEXT}", result.stdout)
        self.assertEqual(self.git("status", "--porcelain"), "")
        self.assertEqual(self.git("describe"), f"v{NEXT}")
        self.assertEqual(set(self.git("diff", "--name-only", "HEAD~").split()), VERSIONED | {"CHANGELOG.md"})
        self.assertNotRegex(self.read("Cargo.toml"), rf'"{re.escape(CURRENT)}", path')
        self.assertIn(f"\nversion: {NEXT}\n", self.read(CHART))
        self.assertRegex(self.read("CHANGELOG.md"), rf"^# Changelog\n\n## {NEXT} - \d+-\d\d-\d\d\n\nA change.\n{OLDER_SECTION}$")
        for lock in ["Cargo.lock", "fuzz/.package/Cargo.lock"]:
            for before, after in zip((ROOT / lock).read_text().split("\n\n"), self.read(lock).split("\n\n"), strict=True):
                is_ours = "\nsource = " not in before
                self.assertEqual(after, before.replace(f'"{CURRENT}"', f'"{NEXT}"') if is_ours else before)

    def test_every_file_with_the_image_tag_is_listed(self) -> None:
        patterns = ["-e", f"troupemq:{CURRENT}", "-e", f"image.tag={CURRENT}"]
        found = subprocess.check_output(["git", "grep", "-lF", *patterns], cwd=ROOT, text=True)
        self.assertEqual(set(found.split()) - VERSIONED, set())

    def test_a_chart_ahead_of_the_broker_gets_its_next_patch_version(self) -> None:
        self.commit(CHART, f'version: 200.4.0\nappVersion: "{CURRENT}"\n')
        self.release(NEXT)
        self.assertEqual(self.read(CHART), f'version: 200.4.1\nappVersion: "{NEXT}"\n')

    def test_a_malformed_version_is_refused(self) -> None:
        for version in ["", "100.1", "v100.1.0", "100.01.0", "100.1.0-rc.1"]:
            self.assert_refused(version, "is not a version")

    def test_the_version_must_increase(self) -> None:
        for version in [CURRENT, "0.0.9"]:
            self.assert_refused(version, "is not higher")
        self.release(NEXT)
        self.assert_refused("100.9.0", "is not higher")

    def test_a_version_that_is_set_and_dated_is_only_tagged(self) -> None:
        self.commit("CHANGELOG.md", f"# Changelog\n\n## {CURRENT} - 2021-01-01\n\nA change.\n{OLDER_SECTION}")
        head = self.git("rev-parse", "HEAD")
        result = self.release(CURRENT)
        self.assertEqual(result.returncode, 0, result.stderr)
        self.assertEqual((self.git("describe"), self.git("rev-parse", "HEAD")), (f"v{CURRENT}", head))
        self.assert_refused(CURRENT, "exists already")

    def test_a_dirty_tree_is_refused(self) -> None:
        for name in ["untracked", "Dockerfile"]:
            (self.root / name).write_text("changed")
            self.assert_refused(NEXT, name)

    def test_a_detached_head_is_refused(self) -> None:
        self.git("switch", "--detach")
        self.assert_refused(NEXT, "detached")

    def test_an_existing_tag_is_refused(self) -> None:
        self.git("tag", f"v{NEXT}")
        self.assert_refused(NEXT, "exists already")

    def test_a_missing_or_empty_unreleased_section_is_refused(self) -> None:
        for section in ["", "## Unreleased\n"]:
            self.commit("CHANGELOG.md", f"# Changelog\n\n{section}{OLDER_SECTION}")
            self.assert_refused(NEXT, "## Unreleased")

    def test_a_file_without_the_current_version_is_refused(self) -> None:
        self.commit("Dockerfile", "FROM scratch\n")
        self.assert_refused(NEXT, "Dockerfile lacks the version")

    def test_a_failed_tag_undoes_the_commit(self) -> None:
        self.git("tag", f"v{NEXT}/conflict")
        self.assert_refused(NEXT, "git tag failed")

    def assert_refused(self, version: str, message: str) -> None:
        before = self.git("show-ref", "--head"), self.git("status", "--porcelain")
        result = self.release(version)
        self.assertNotEqual(result.returncode, 0)
        self.assertIn(message, result.stderr)
        self.assertEqual((self.git("show-ref", "--head"), self.git("status", "--porcelain")), before)

    def release(self, version: str) -> subprocess.CompletedProcess[str]:
        command = ["make", "release", f"VERSION={version}"]
        return subprocess.run(command, cwd=self.root, env=ENVIRONMENT, capture_output=True, text=True, check=False)

    def commit(self, name: str, text: str) -> None:
        (self.root / name).write_text(text)
        self.git("add", "--all")
        self.git("commit", "--message", f"Change {name}")

    def read(self, name: str) -> str:
        return (self.root / name).read_text(encoding="utf-8")

    def git(self, *arguments: str) -> str:
        result = subprocess.run(["git", *arguments], cwd=self.root, env=ENVIRONMENT, capture_output=True, text=True, check=True)
        return result.stdout.strip()


if __name__ == "__main__":
    unittest.main()
