"""Adapters that make the agents of other libraries durable. See docs/functions/agents.md.

Each submodule needs the extra of its name: `pydantic_ai`, `langchain` and `openai_agents`.
"""

from flo.agents._steps import current_context

__all__ = ["current_context"]
