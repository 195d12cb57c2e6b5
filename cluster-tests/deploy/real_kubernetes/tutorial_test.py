"""docs/tutorial.md, except for the image build and the clean-up."""

import shlex
import sys

from guide import blocks, execute
from release import ReleaseTest

PAGE = "docs/tutorial.md"
SECTIONS = [
    "Create a certificate",
    "Install three nodes",
    "Write a client",
    "Send a message",
    "Stop a node",
    "Watch a failover",
    "Run a connect storm",
]


class Tutorial(ReleaseTest):
    def test_the_tutorial_prints_the_documented_output(self) -> None:
        # This interpreter already has Paho.
        commands = [block for section in SECTIONS for block in blocks(section, PAGE) if "pip install" not in block]
        commands = [block.replace("8888:8888", ":8888") for block in commands]
        printed = execute(self.release, PAGE, "".join(commands), {"python3 ": f"{shlex.quote(sys.executable)} "})
        outputs = [block for section in SECTIONS for block in blocks(section, PAGE, "text")]
        self.assertEqual(len(outputs), 2)
        for output in outputs:
            self.assertIn(output, printed)
        self.assertIn("Nothing is missing and no state is wrong", printed)
        self.release.wait_ready()
        self.assertEqual(self.release.members(), ["troupemq-0", "troupemq-1", "troupemq-2"])
