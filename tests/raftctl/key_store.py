"""Re-exports tests.support.key_store."""

from tests.support.key_store import KeyStore

__all__ = ["KeyStore"]
