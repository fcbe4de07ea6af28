#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
# Labels: cpu unsanitized
"""slotshare builds as C projects do: plainly, under any prefix, and as a part of another project."""
import itertools
import json
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

from kit.paths import BUILD, SOURCE

PROJECT = """cmake_minimum_required(VERSION 3.20)
project(mta C)
include(FetchContent)
FetchContent_Declare(slotshare GIT_REPOSITORY "file://{}" GIT_TAG main)
FetchContent_MakeAvailable(slotshare)
add_executable(mta main.c)
target_link_libraries(mta slotshare::slotshare)
"""
PROGRAM = r"""#include <slotshare/slotshare.h>
#include <stdio.h>
int main(int argc, char **argv) {
    struct slotshare_options options = SLOTSHARE_OPTIONS_INIT;
    struct slotshare_connection to = {NULL, "a.example", "mx.a.example"};
    slotshare *handle;
    slotshare_slot slot;
    int slots = 0;
    options.config = argc > 1 ? argv[1] : NULL;
    const int opened = slotshare_open(&handle, NULL, &options);
    while (slots < 9 && slotshare_acquire(handle, &to, &slot) == SLOTSHARE_OK) {
        slots++;
    }
    printf("%s %d %d.%d.%d %s", slotshare_must_hold(opened) ? "hold" : "send", slots, SLOTSHARE_VERSION_MAJOR,
           SLOTSHARE_VERSION_MINOR, SLOTSHARE_VERSION_PATCH, slotshare_version());
}
"""


def run(*command, **options):
    done = subprocess.run(command, text=True, capture_output=True, check=False, **options)
    assert done.returncode == 0, f"{command}:\n{done.stdout}{done.stderr}"
    return done.stdout


class Subproject(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.folder = folder = Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        for part in "conf", "include", "shm":
            shutil.copytree(f"{SOURCE}/{part}", folder / "origin" / part)
        shutil.copy(f"{SOURCE}/CMakeLists.txt", folder / "origin")
        run("sh", "-ec", "git init -b main; git add .; git -c user.name=a -c user.email=a@a.example commit -m a", cwd=folder / "origin")

        (folder / "CMakeLists.txt").write_text(PROJECT.format(folder / "origin"))
        (folder / "main.c").write_text(PROGRAM)
        cls.config = folder / "prefix/etc/slotshare/slotshare.ini"
        cls.config.parent.mkdir(parents=True)
        cls.config.write_text("[global]\nconnections = 2\n")
        run("cmake", "-B", "b", "-G", "Ninja", f"-DCMAKE_INSTALL_PREFIX={folder}/prefix", "-DCMAKE_BUILD_TYPE=Debug", cwd=folder)
        run("cmake", "--build", "b", cwd=folder)

    def mta(self, *arguments):
        return run(self.folder / "b/mta", *arguments, env={"SLOTSHARE_DIR": tempfile.mkdtemp(dir=self.folder)}).split()

    def test_its_program_keeps_a_limit(self):
        self.assertEqual(self.mta(self.config)[:2], ["send", "2"])

    def test_mail_waits_while_the_limits_of_its_prefix_have_no_segment(self):
        self.assertEqual(self.mta()[0], "hold")

    def test_the_macros_have_the_version_of_the_library(self):
        self.assertEqual(*self.mta()[2:])


class Project(unittest.TestCase):
    def setUp(self):
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def test_a_plain_build_has_no_tests_and_no_invariants(self):
        run("cmake", "-S", SOURCE, "-B", self.folder, "-G", "Ninja", "-DCMAKE_EXPORT_COMPILE_COMMANDS=ON")
        steps = json.loads((self.folder / "compile_commands.json").read_text())
        self.assertIn(f"{SOURCE}/bridge/main.c", [step["file"] for step in steps])
        self.assertEqual([step for step in steps if f"{SOURCE}/tests/" in step["file"] or "CHECKS_INVARIANTS" in step["command"]], [])

    def test_each_combination_of_the_options_configures(self):
        names = "BRIDGE", "TOOLS", "ADAPTERS", "TESTS"
        for values in itertools.product(("OFF", "ON"), repeat=len(names)):
            run("cmake", "-S", SOURCE, "-B", self.folder, "-G", "Ninja", *map("-DSLOTSHARE_{}={}".format, names, values))

    def test_the_limiter_builds_and_installs_alone(self):
        build, prefix = self.folder / "build", self.folder / "prefix"
        run("cmake", "-S", SOURCE, "-B", build, "-G", "Ninja", "-DSLOTSHARE_ADAPTERS=OFF", "-DCMAKE_BUILD_TYPE=Debug")
        run("cmake", "--build", build)
        run("cmake", "--install", build, "--prefix", prefix)
        self.assertNotRegex((build / "CMakeCache.txt").read_text(), "hiredis|slotshare_mnl|UTHASH")
        self.assertNotRegex((build / "build.ninja").read_text(), r"tools/adapters/\S+\.c\b")

        self.assertEqual({path.name.removeprefix("slotshare-") for path in prefix.glob("*bin/*")},
                         {"slotshare", "shmstat", "bridge", "pki", "import", "init", "join", "leave", "enroll"})
        self.assertIn("Usage: slotshare init", run(prefix / "bin/slotshare", "init", "--help"))
        for server in "postfix", "exim", "haraka":
            done = subprocess.run([prefix / "bin/slotshare", server, "on"], text=True, capture_output=True, check=False)
            self.assertEqual(done.returncode, 69)
            self.assertIn("build it with -DSLOTSHARE_ADAPTERS=ON", done.stderr)

    def test_units_and_commands_know_the_configuration_of_the_prefix(self):
        run("cmake", "-S", SOURCE, "-B", self.folder, "-G", "Ninja", "-DCMAKE_INSTALL_PREFIX=/srv/own")
        for name in "bridge/slotshare-bridge.service", "tools/slotshare/slotshare-enroll.service", "share/slotshare/usual_file.py":
            self.assertIn("/srv/own/etc/slotshare/", (self.folder / name).read_text())

    def test_man_finds_each_function(self):
        run("cmake", "--install", f"{BUILD}/docs/man", "--prefix", self.folder)
        symbols = run("nm", "-Dj", "--defined-only", f"{BUILD}/lib/libslotshare.so").split()
        functions = [symbol.partition("@")[0] for symbol in symbols if symbol.startswith("slotshare_") and "PRIVATE" not in symbol]
        pages = run("man", "-M", self.folder / "share/man", "-w", *functions).split()
        self.assertEqual(set(pages), {f"{self.folder}/share/man/man3/libslotshare.3"})

    def test_flags_combine_in_cxx(self):
        run("c++", "-xc++", "-std=c++11", "-Wall", "-Wextra", "-Werror", "-fsyntax-only", f"-I{SOURCE}/include", "-", input="""
            extern "C" {
            #include <slotshare/slotshare.h>
            }
            auto count = &slotshare_count;
            constexpr slotshare_counting what = SLOTSHARE_COUNT_MESSAGE | SLOTSHARE_COUNT_ATTEMPT;
            static_assert(what == 5, "");""")


if __name__ == "__main__":
    unittest.main()
