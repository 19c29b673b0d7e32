"""Knowledge objects, under the module name of the original package."""

from __future__ import annotations

from ..knowledge import KnowledgeEventType, KnowledgeObject, KnowledgeSource
from ..rid import RID

# The original module only imports RID, but a public node takes it from there.
__all__ = ["RID", "KnowledgeEventType", "KnowledgeObject", "KnowledgeSource"]
