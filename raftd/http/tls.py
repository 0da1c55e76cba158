"""`name_in`: derives a client's name from its certificate."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from raftd.api.auth.client_list import MAX_NAME, UNNAMED
from raftd.config import x509


def name_in(certificate: Mapping[str, Any]) -> str:
    """Return the common name, or else the first alternative name, of a getpeercert() result.

    Raises ValueError for several common names: programs disagree on which one counts."""
    if len(set(x509.common_names(certificate))) > 1:
        raise ValueError(
            "its certificate has several common names; add it with `raftctl clients add NAME FILE`"
        )
    others = [name for _, name in certificate.get("subjectAltName", ()) if isinstance(name, str)]
    name = next(iter(x509.common_names(certificate) or others), "")
    return name if 0 < len(name) <= MAX_NAME and name.isprintable() else UNNAMED
