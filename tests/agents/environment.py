"""The agent libraries, in a folder outside the project's environment."""

from pathlib import Path

from packaging.requirements import Requirement

from bench.harness.isolated_env import installed
from tests.support.prerequisites import require_packages
from tests.support.processes import child_environment

ROOT = Path(__file__).parents[2]
LOCK = ROOT / "constraints.txt"
PACKAGES = """distro genai-prices griffelib httpcore2 httpx2 jiter jsonpatch jsonpointer jsonschema
    jsonschema-specifications langchain langchain-core langchain-protocol langgraph
    langgraph-checkpoint langgraph-prebuilt langgraph-sdk langsmith logfire-api mcp mcp-types
    meteorjson openai openai-agents ormsgpack pydantic-ai-slim pydantic-graph pyjwt python-multipart
    referencing requests-toolbelt rpds-py sniffio sse-starlette tenacity truststore uuid-utils
    xxhash zstandard"""
"""What their extras add to `dev` in constraints.txt. Resolving that takes pip much longer."""
NO_TELEMETRY = {
    "LANGCHAIN_TRACING_V2": "false",
    "LANGSMITH_TRACING": "false",
    "LANGSMITH_TRACING_V2": "false",
    "OPENAI_AGENTS_DISABLE_TRACING": "1",
    "OTEL_SDK_DISABLED": "true",
    "PYDANTIC_AI_NO_BANNER": "1",
    "PYDANTIC_AI_NO_VERSION_CHECK": "1",
}


def with_libraries(*others):
    """The environment of a child process, which also has the packages `others`."""
    lines = LOCK.read_text().splitlines()
    locked = [Requirement(line) for line in lines if line.partition("==")[0] in PACKAGES.split()]
    pins = [f"{it.name}{it.specifier}" for it in locked if not it.marker or it.marker.evaluate()]
    with require_packages():
        folders = [ROOT, installed(*pins, "--no-deps", "--no-compile")]
        folders += [installed(each, "--no-compile", f"--constraint={LOCK}") for each in others]
    return child_environment(PYTHONPATH=":".join(map(str, folders)), **NO_TELEMETRY)
