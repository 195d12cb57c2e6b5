"""The evaluation of SPDX expressions."""

import unittest

from licences import is_allowed


class Expressions(unittest.TestCase):
    def test_one_allowed_alternative_is_enough(self) -> None:
        for expression in [
            "MIT",
            "GPL-2.0-only OR Apache-2.0",
            "Unlicense/MIT",
            "Apache-2.0 WITH LLVM-exception",
            "(GPL-3.0-only OR MIT) AND ISC",
            "MIT OR ISC AND GPL-3.0-only",
        ]:
            self.assertTrue(is_allowed(expression), expression)

    def test_a_required_licence_must_be_allowed(self) -> None:
        for expression in ["GPL-3.0-only", "MIT AND GPL-3.0-only", "(MIT OR ISC) AND GPL-3.0-only", "MIT WITH Other-exception"]:
            self.assertFalse(is_allowed(expression), expression)

    def test_a_missing_or_malformed_expression_is_refused(self) -> None:
        for expression in ["", "MIT OR", "(MIT", "MIT)", "MIT GPL-3.0-only", "(MIT ISC"]:
            self.assertFalse(is_allowed(expression), expression)


if __name__ == "__main__":
    unittest.main()
