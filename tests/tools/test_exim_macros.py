# SPDX-License-Identifier: MIT
# Labels: quick unsanitized
"""Exim refuses a macro whose name contains that of an earlier one. So each name in capitals that our parts define
forbids some names to operators, and a new one can stop an Exim at an upgrade."""
import glob
import re
import unittest

from support import BUILD

SETTINGS = {"BINDING", "SERVICE", "SETTINGS"}
FOR_COPIES = {"BEGIN", "DELAYED", "EVENT", "IN_PARTS", "LOOK", "REFUSED", "RETRY_KEY"}


def read(pattern):
    text = ""
    for path in glob.glob(f"{BUILD}/tools/adapters/exim/{pattern}"):
        with open(path, encoding="utf-8") as file:
            text += re.sub(r"(?m)^#.*", "", file.read())
    return text


def defined(text):
    return set(re.findall(r"(?m)^([A-Z]\w*) *=", text))


class MacrosTest(unittest.TestCase):
    def test_only_public_names_are_in_capitals(self):
        capitals = {name for name in defined(read("*.main")) if not re.fullmatch(r"Slotshare_[a-z_]+", name)}
        self.assertEqual(capitals, {"SLOTSHARE_" + name for name in SETTINGS | FOR_COPIES})

    def test_each_private_name_is_defined(self):
        """Exim would take any other for text. The switches that `on` defines stand only after .ifdef."""
        main = read("slotshare.main")
        used = set(re.findall(r"Slotshare_[a-z_]+", re.sub(r"\.ifdef .*", "", main + read("*.transport") + read("*.retry"))))
        self.assertEqual(used - defined(main), set())

    def test_the_earlier_names_keep_their_own_settings(self):
        for macro in "WAIT_S", "BURST_S", "QUEUE", "ELSE_HOLD":
            self.assertIn(f".ifdef SLOTSHARE_{macro}\n", read("slotshare-light.main"))
            self.assertNotIn(f"SLOTSHARE_{macro}", read("slotshare-heavy.main"))
        self.assertIn("\nSLOTSHARE_SETTINGS ==\n", read("slotshare-light.main"))

    def test_the_adapter_runs_no_program(self):
        self.assertNotRegex(read("slotshare.*"), r"\$\{(run|dlfunc)")


if __name__ == "__main__":
    unittest.main()
