#!/usr/bin/env -S sh -c 'exec "${0%/*}/../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
"""A test imports only the kit and its own directory, the kit only itself, and the limiter's Python no module of an adapter."""
import ast
import re
import sys
import unittest

from kit.paths import SOURCE

TESTS = SOURCE / "tests"
GROUPS = {path.name for path in TESTS.iterdir() if path.is_dir()} - {"kit"}
DATA = {"corpus", "stored"}  # inputs of the fuzzers, and files of releases
LAUNCHER = re.compile(r"""#!/usr/bin/env -S sh -c 'exec "\$\{0%/\*\}/(\S+)" "\$0" "\$@"'\n""")


def files_in(folder):
    return [path for path in sorted(folder.rglob("*")) if path.is_file() and DATA.isdisjoint(path.relative_to(folder).parts)]


def python_in(folder):
    return [path for path in files_in(folder) if path.suffix == ".py" or re.match(rb"#!.*python", path.read_bytes())]


def imports_of(text):
    """Return the first part of each name that this code imports."""
    nodes = list(ast.walk(ast.parse(text)))
    names = [alias.name for node in nodes if isinstance(node, ast.Import) for alias in node.names]
    names += [node.module for node in nodes if isinstance(node, ast.ImportFrom) and node.level == 0]
    return {name.partition(".")[0] for name in names}


def directory_of(path):
    """Return such as ("limiter", "shm"), ("fuzz",) or ("kit",). What is below a directory belongs to it."""
    parts = path.relative_to(TESTS).parent.parts
    return parts[:1] if parts[:1] == ("kit",) else parts[:2]


MODULES = {path.stem for path in python_in(TESTS) if path.suffix == ".py"} - sys.stdlib_module_names


def python_mistakes(path, text):
    beside = set() if directory_of(path) == ("kit",) else {other.stem for other in path.parent.glob("*.py")}
    for name in sorted(imports_of(text) & (MODULES | GROUPS) - beside):
        yield f"imports {name}, which is not beside it. Move that to the kit, and import it from `kit`"

    if path != TESTS / "kit/paths.py" and any(ast.unparse(node) == "sys.path" for node in ast.walk(ast.parse(text))
                                              if isinstance(node, ast.Attribute)):
        yield "changes sys.path. For the product's modules, use kit/paths.py"

    for loaded in re.findall(r"(?:run_path|SourceFileLoader)\(.*?\btests/([\w/.-]+)", text):
        if directory_of(TESTS / loaded) != directory_of(path):
            yield f"loads tests/{loaded}"


def c_mistakes(path, text):
    for header in re.findall(r'^#include "(tests/.*)"', text, re.MULTILINE):
        if directory_of(SOURCE / header) not in {("kit",), directory_of(path)}:
            yield f"includes {header}. Move that to the kit"


class Imports(unittest.TestCase):
    maxDiff = None

    def assert_none(self, mistakes, paths):
        self.assertGreater(len(paths), 100)
        self.assertEqual([f"{path}: {mistake}" for path in paths for mistake in mistakes(path, path.read_text())], [])

    def test_python(self):
        self.assert_none(python_mistakes, python_in(TESTS))

    def test_c(self):
        self.assert_none(c_mistakes, [path for path in files_in(TESTS) if path.suffix in (".c", ".h")])

    def test_each_kind_of_mistake_is_found(self):
        test = TESTS / "limiter/bridge/new_test.py"
        for text in ("import judge", "from mail.month import judge", "import polling", "sys.path.append('..')",
                     "runpy.run_path('tests/" "mail/month/run')"):
            self.assertEqual(len(list(python_mistakes(test, text))), 1, text)
        self.assertEqual(len(list(c_mistakes(test, '#include "tests/limiter/sim/sim.h"'))), 1)
        self.assertEqual(list(python_mistakes(test, "import flood\nfrom kit import polling")), [])

    def test_each_test_can_be_run_by_hand(self):
        for path in python_in(TESTS):
            launcher = LAUNCHER.match(path.read_text())
            if launcher or re.fullmatch(r"test_\w+|\w+_test", path.stem):
                self.assertTrue(launcher, f"{path}: copy the first line of another test")
                self.assertEqual((path.parent / launcher[1]).resolve(), TESTS.resolve() / "kit/python", path)
                self.assertTrue(path.stat().st_mode & 0o100, f"chmod +x {path}")

    def test_the_limiter_needs_no_module_of_an_adapter(self):
        """Their modules are installed in one directory, so such an import would work wherever the adapters are built."""
        of_adapters = {path.stem for path in (SOURCE / "tools/adapters").glob("**/setup/*.py")}
        self.assertIn("mailserver", of_adapters)
        for path in python_in(SOURCE / "tools/slotshare"):
            self.assertEqual(imports_of(path.read_text()) & of_adapters, set(), path)


if __name__ == "__main__":
    unittest.main()
