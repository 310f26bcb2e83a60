"""What pyproject.toml cannot say: a build from a checkout names its commit, and may be compiled.

FLO_COMPILE decides whether a package has compiled modules: `0` (the default) none, `1` all that can
be compiled, or the build fails, `auto` the same, or none if that fails. An editable installation
never has any, since Python would prefer them to the edited sources.

FLO_OPTIMIZE is the number in the C compiler's option -O, 2 by default. With 0 compiling takes a
fraction of the time, for tests.
"""

import os
import runpy
import shlex
import shutil
import subprocess
import sys
import sysconfig
import tomllib
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory

from setuptools import setup
from setuptools.command.build_ext import build_ext
from setuptools.command.build_py import build_py
from setuptools.errors import CompileError

ROOT = Path(__file__).parent
SOURCE = ROOT / "flo"
COMPILER = "mypy==2.5.0"
"""Exactly this version: another one may compile the same source to other behavior."""
COMPILE = os.environ.get("FLO_COMPILE") or "0"
OPTIMIZE = os.environ.get("FLO_OPTIMIZE") or "2"
ACROSS_MODULES = ["-flto=auto", "-fno-plt"]
"""Options that make calls between modules, and into Python, cheaper."""
MODULES_TOGETHER = 20
"""In one run of the C compiler with -O0, where the headers take longer than a module's own code."""


class BuildWithCommit(build_py):
    """Writes the commit into the built package, never into the source tree."""

    def run(self):
        if not self.editable_mode:
            # An earlier build may have left modules that have moved since, or another commit.
            built = Path(self.build_lib)
            for folder in ("flo", "cluster", "bench"):
                shutil.rmtree(built / folder, ignore_errors=True)
            for shared in built.glob("flo__mypyc*"):
                shared.unlink()
        super().run()
        if self.editable_mode:
            return
        version = runpy.run_path(str(SOURCE / "_version.py"))
        if commit := version["commit_of"](SOURCE):
            built = Path(self.build_lib) / "flo" / version["COMMIT_FILE"]
            built.write_text(f"{commit}\n")


class Compile(build_ext):
    """Compiles on all processors; with `auto`, a failure leaves a package without compiled
    modules."""

    def run(self):
        try:
            super().run()
        except Exception as error:
            if COMPILE != "auto":
                raise
            say(f"not compiled, since {error}")
            for built in Path(self.build_lib).rglob("*.so"):
                built.unlink()
            self.extensions = self.distribution.ext_modules = []

    def build_extensions(self):
        self.parallel = self.parallel or os.cpu_count()
        if OPTIMIZE != "0" and self.accepts(ACROSS_MODULES):
            for extension in self.extensions:
                extension.extra_compile_args = [*extension.extra_compile_args, *ACROSS_MODULES]
                extension.extra_link_args = [*extension.extra_link_args, *ACROSS_MODULES]
        if OPTIMIZE == "0":
            self.read_headers_less_often()
        compile_in_turn = self.compiler.compile
        # One extension has nearly all the code, in a file for each module.
        with ThreadPoolExecutor(self.parallel) as pool:

            def compile_at_once(sources, **options):
                done = pool.map(lambda source: compile_in_turn([source], **options), sources)
                return [each for objects in done for each in objects]

            self.compiler.compile = compile_at_once
            super().build_extensions()

    def read_headers_less_often(self):
        folder = Path(self.build_temp, "headers")
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir(parents=True)
        library, *loaders = self.extensions
        library.sources = together(library.sources, folder)
        # Each module has a tiny library that loads it, and includes nothing but Python.h. gcc reads
        # Python.h.gch in its place if that fits its options; other compilers do not look for it.
        source = folder / "python.c"
        source.write_text("#include <Python.h>\n")
        with suppress(CompileError):
            (made,) = self.compiler.compile(
                [str(source)],
                output_dir=self.build_temp,
                extra_preargs=["-x", "c-header"],
                extra_postargs=loaders[0].extra_compile_args,
            )
            Path(made).rename(folder / "Python.h.gch")
            for loader in loaders:
                loader.include_dirs = [str(folder), *loader.include_dirs]

    def accepts(self, options):
        """Whether the compiler and its linker can build a library with these options."""
        with TemporaryDirectory() as folder:
            Path(folder, "probe.c").write_text("int probe(void) { return 0; }\n")
            command = [*self.compiler.linker_so, *options, "-Werror", "-fPIC", "probe.c"]
            return subprocess.run(command, cwd=folder, capture_output=True).returncode == 0


def together(sources, folder):
    """Replaces the C files of modules by a few in `folder` that include them. Their names do not
    collide, since mypyc can also write them all into one file."""
    generated = [each for each in sources if Path(each).name.startswith("__native_")]
    result = [each for each in sources if each not in generated]
    for start in range(0, len(generated), MODULES_TOGETHER):
        some = generated[start : start + MODULES_TOGETHER]
        path = folder / f"modules_{start}.c"
        path.write_text("".join(f'#include "{Path(each).name}"\n' for each in some))
        result.append(str(path))
    return result


def say(text):
    sys.stderr.write(f"flo: {text}\n")


def lacking():
    """What this machine needs before anything can be compiled."""
    command = os.environ.get("CC") or sysconfig.get_config_var("CC") or "cc"
    if shutil.which(shlex.split(command)[0]) is None:
        return f"a C compiler ({command})"
    header = Path(sysconfig.get_path("include"), "Python.h")
    return None if header.exists() else f"the header files of Python ({header})"


def modules():
    """The files to compile: all of the server and its protocol but those that pyproject.toml
    names."""
    settings = tomllib.loads((ROOT / "pyproject.toml").read_text())
    interpreted = settings["tool"]["flo"]["interpreted"]
    found = {str(path) for folder in ("cluster", "flo/wire") for path in Path(folder).rglob("*.py")}
    names = tuple(interpreted)  # Of modules, and of folders.
    if unknown := {name for name in names if not any(path.startswith(name) for path in found)}:
        sys.exit(f"pyproject.toml names modules that do not exist: {', '.join(sorted(unknown))}")
    compiled = (path for path in found if not path.startswith(names))
    return sorted(path for path in compiled if not path.endswith("__init__.py"))


def extensions():
    if COMPILE == "0" or "bdist_wheel" not in sys.argv:
        return []
    missing = lacking()
    if missing is None:
        try:
            from mypyc.build import mypycify
        except ImportError:
            missing = COMPILER
    if missing is not None:
        if COMPILE == "1":
            sys.exit(f"flo: FLO_COMPILE=1, but this is missing: {missing}")
        say(f"not compiled, since this is missing: {missing}")
        return []
    # The types of other packages do not count, so that the result is the same wherever it is built.
    options = [
        *("--config-file=", "--follow-imports=silent"),
        *("--no-site-packages", "--ignore-missing-imports"),
    ]
    return mypycify(
        [*options, *modules()],
        opt_level=OPTIMIZE,
        debug_level="0",
        multi_file=True,
        group_name="flo",
    )


if COMPILE not in ("0", "1", "auto"):
    sys.exit(f"flo: FLO_COMPILE is 0, 1 or auto, not {COMPILE}")

setup(
    cmdclass={"build_py": BuildWithCommit, "build_ext": Compile},
    ext_modules=extensions(),
    # pip asks for it with this command, and installs it only for the build.
    setup_requires=[COMPILER]
    if "egg_info" in sys.argv and COMPILE != "0" and not lacking()
    else [],
)
