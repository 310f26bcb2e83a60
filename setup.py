"""What pyproject.toml cannot say: a build from a checkout names its commit, and may be compiled.

FLO_COMPILE decides whether a package has compiled modules: `0` (the default) none, `1` those that
pyproject.toml chooses, or the build fails, `auto` the same, or none if that fails. An editable
installation never has any, since Python would prefer them to the edited sources.

FLO_OPTIMIZE is the number in the C compiler's option -O, 1 by default. From 2 on the linker
optimizes too, which takes much longer and gains little. With 0 compiling is quickest, for tests.
"""

import gc
import os
import re
import runpy
import shlex
import shutil
import subprocess
import sys
import sysconfig
import threading
import time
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
OPTIMIZE = os.environ.get("FLO_OPTIMIZE") or "1"
INTO_PYTHON, ACROSS_MODULES = "-fno-plt", "-flto=auto"
"""Options that make these calls cheaper."""
MODULES_TOGETHER = 16
"""In one run of the C compiler, since reading the headers takes as long as a module's own code."""
ON_IMPORT = re.compile(r"^char CPyDef_\w+___top_level__\(void\)", re.MULTILINE)
"""The top level of a module. It runs once, but is a quarter of the C code."""
MYPY_SETTINGS = """
# The types of other packages do not count, so that the result is the same wherever it is built.
[mypy]
no_site_packages = True
ignore_missing_imports = True
follow_imports = silent
# No compiled module uses the client or the engine, but the packages' __init__.py lead to them.
[mypy-flo.*,cluster.embedded]
follow_imports = skip
[mypy-flo.wire.*,flo._util.*,flo._version]
follow_imports = silent
"""
PROGRESS_EVERY_S = 15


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
        library, *loaders = self.extensions
        wanted = {"0": [], "1": [INTO_PYTHON]}.get(OPTIMIZE, [INTO_PYTHON, ACROSS_MODULES])
        options = [each for each in wanted if self.accepts([each])]
        library.extra_compile_args = [*library.extra_compile_args, *options]
        # Python's own options would have the linker's optimizer write debug information.
        library.extra_link_args = [*library.extra_link_args, *options, "-g0"]
        self.read_headers_less_often(library, loaders)
        say(f"compiling the C code with -O{OPTIMIZE}, on {self.parallel} processors")
        compile_in_turn = self.compiler.compile
        # One extension has nearly all the code, in a file for each module.
        with ThreadPoolExecutor(self.parallel) as pool:

            def compile_at_once(sources, **options):
                done = pool.map(lambda source: compile_in_turn([source], **options), sources)
                return [each for objects in done for each in objects]

            self.compiler.compile = compile_at_once
            super().build_extensions()

    def read_headers_less_often(self, library, loaders):
        folder = Path(self.build_temp, "headers")
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir(parents=True)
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
    result = []
    for start in range(0, len(generated), MODULES_TOGETHER):
        some = [Path(each) for each in generated[start : start + MODULES_TOGETHER]]
        once = [name for each in some for name in ON_IMPORT.findall(each.read_text("utf-8"))]
        lines = [
            "#ifndef __clang__",
            *(f'{each} __attribute__((optimize("O0")));' for each in once),
            "#endif",
            *(f'#include "{each.name}"' for each in some),
        ]
        path = folder / f"modules_{start}.c"
        path.write_text("".join(f"{line}\n" for line in lines))
        result.append(str(path))
    # The small files of mypyc's library come last, so that the processors end together.
    return result + [each for each in sources if each not in generated]


def say(text):
    sys.stderr.write(f"flo: {text}\n")


def show_progress():
    """Says from time to time that the build goes on."""
    begun = time.monotonic()

    def tell():
        while True:
            time.sleep(PROGRESS_EVERY_S)
            say(f"still compiling, after {time.monotonic() - begun:.0f} s")

    threading.Thread(target=tell, daemon=True).start()


def lacking():
    """What this machine needs before anything can be compiled."""
    command = os.environ.get("CC") or sysconfig.get_config_var("CC") or "cc"
    if shutil.which(shlex.split(command)[0]) is None:
        return f"a C compiler ({command})"
    header = Path(sysconfig.get_path("include"), "Python.h")
    return None if header.exists() else f"the header files of Python ({header})"


def table(name):
    return tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["flo"][name]


def files(*names):
    """The modules that pyproject.toml means by these names of files and folders."""
    found = set()
    for name in names:
        path = ROOT / name
        paths = [*path.rglob("*.py")] if path.is_dir() else [path.with_suffix(".py")]
        if not paths or not paths[0].exists():
            sys.exit(f"flo: pyproject.toml names {name} in [tool.flo], which does not exist")
        found |= {each.relative_to(ROOT).as_posix() for each in paths if each.stem != "__init__"}
    return found


def compilable():
    return files("cluster", "flo/wire") - files(*table("interpreted"))


def modules():
    """The files to compile."""
    chosen = set()
    for folder, rule in table("compiled").items():
        ((kind, names),) = rule.items()
        named = files(*(f"{folder}/{name}" for name in names))
        chosen |= {"only": named, "except": files(folder) - named}[kind]
    return sorted(chosen & compilable())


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
    paths = modules()
    say(f"translating {len(paths)} modules to C")
    show_progress()
    with TemporaryDirectory() as folder:
        settings = Path(folder, "mypy.ini")
        settings.write_text(MYPY_SETTINGS)
        made = mypycify(
            [f"--config-file={settings}", *paths],
            opt_level=OPTIMIZE,
            debug_level="0",
            multi_file=True,
            group_name="flo",
        )
    # Collecting what mypy has left would take seconds at the exit.
    gc.freeze()
    return made


if __name__ == "__main__":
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
