"""Password hashing with bcrypt, as in etcd: `make` and `matches`.

Both block for about 60 ms. The first call loads the system's libcrypt.
"""

from __future__ import annotations

import ctypes
import hmac
import os
import re
from functools import cache

from raftd.errors import Invalid, Refused

MAX_BYTES = 72
"""bcrypt ignores the rest of a password."""
COST, MAX_COST = 10, 16
"""Each step doubles the time. COST is etcd's default, and MAX_COST takes seconds."""
_FORM = re.compile(r"\$2[aby]\$([0-9]{2})\$[./A-Za-z0-9]{53}")
_SALT_BYTES = 16
_WORK_BYTES = 32_768  # sizeof(struct crypt_data)


def is_usable(hashed: str) -> bool:
    match = _FORM.fullmatch(hashed)
    return match is not None and 4 <= int(match[1]) <= MAX_COST


def make(password: str, reusable: str = "") -> str:
    """Return the hash `reusable` if it matches, or else a hash with a new salt. Raises Invalid."""
    if not 0 < len(password.encode()) <= MAX_BYTES or "\0" in password:
        raise Invalid(f"a password must have 1 to {MAX_BYTES} bytes and must not contain NUL")
    hashed = reusable if reusable and matches(password, reusable) else _crypt(password, None)
    if not is_usable(hashed):
        raise Refused(
            "this system's libcrypt does not support bcrypt; install libxcrypt 4 or later"
        )
    return hashed


def matches(password: str, hashed: str) -> bool:
    """Return whether the password matches the hash. The check takes just as long without a usable
    hash, so that its timing does not reveal which names exist."""
    computed = _crypt(password, hashed if is_usable(hashed) else None)
    return is_usable(hashed) and "\0" not in password and hmac.compare_digest(computed, hashed)


def _crypt(password: str, like: str | None) -> str:
    """Hash with the salt and cost of the hash `like`, or with a new salt. Return "" on failure."""
    library = _library()
    setting = like.encode() if like else None
    if setting is None:
        salt = os.urandom(_SALT_BYTES)
        output = ctypes.create_string_buffer(_WORK_BYTES)
        setting = library.crypt_gensalt_rn(b"$2b$", COST, salt, len(salt), output, len(output))
    phrase = password.encode()[:MAX_BYTES]
    work = ctypes.create_string_buffer(_WORK_BYTES)
    if not setting:
        return ""
    hashed: bytes | None = library.crypt_rn(phrase, setting, work, len(work))
    return (hashed or b"").decode()


@cache
def _library() -> ctypes.CDLL:
    """Return libcrypt, whose calls release the GIL."""
    text = ctypes.c_char_p
    number = ctypes.c_int
    library = ctypes.CDLL("libcrypt.so.1")
    library.crypt_rn.argtypes = text, text, text, number
    library.crypt_gensalt_rn.argtypes = text, ctypes.c_ulong, text, number, text, number
    library.crypt_rn.restype = library.crypt_gensalt_rn.restype = text
    return library
