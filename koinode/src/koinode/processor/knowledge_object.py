"""Knowledge objects, under the module name of the original package."""

from __future__ import annotations

from ..knowledge import KnowledgeEventType, KnowledgeObject, KnowledgeSource

__all__ = ["KnowledgeEventType", "KnowledgeObject", "KnowledgeSource"]
