"""The part of the system's libnghttp2 that http2.py uses; names are as in nghttp2.h.

Importing this raises ImportError if the library is missing. It uses ctypes, because cffi's
callbacks fail under systemd's MemoryDenyWriteExecute=yes. No call blocks, so all keep the GIL.

A parser written in Python would lack this library's defenses against floods of frames.
"""

from __future__ import annotations

import ctypes
from collections.abc import Callable
from ctypes import (
    POINTER,
    PYFUNCTYPE,
    Structure,
    byref,
    c_char,
    c_char_p,
    c_int,
    c_size_t,
    c_ssize_t,
    c_uint8,
    c_uint32,
    c_uint64,
    c_void_p,
    py_object,
)
from functools import lru_cache
from typing import Any

from raftd.http.exchange import Headers

LIBRARY = "libnghttp2.so.14"
BYTES = POINTER(c_char)
HEADERS = 1
FLAG_END_STREAM = 1
DATA_FLAG_EOF = 1
DATA_FLAG_NO_END_STREAM = 2
ERR_DEFERRED = -508
ERR_TEMPORAL_CALLBACK_FAILURE = -521
NO_ERROR = 0
INTERNAL_ERROR = 2
REFUSED_STREAM = 7
ENHANCE_YOUR_CALM = 11
SETTINGS_MAX_CONCURRENT_STREAMS = 3
SETTINGS_MAX_HEADER_LIST_SIZE = 6
RESETS_AT_ONCE, RESETS_A_SECOND = 10_000, 1000
"""The rate limit for stream resets. The defaults suit browsers, but a gRPC client resets every call
that it cancels."""

try:
    _library = ctypes.PyDLL(LIBRARY)
except OSError as error:
    raise ImportError(str(error), name=LIBRARY) from error


class FrameHeader(Structure):
    _fields_ = (("length", c_size_t), ("stream_id", c_int), ("type", c_uint8), ("flags", c_uint8))


class _Field(Structure):
    _fields_ = (
        ("name", c_char_p),
        ("value", c_char_p),
        ("namelen", c_size_t),
        ("valuelen", c_size_t),
        ("flags", c_uint8),
    )


def _function(name: str, *arguments: Any, result: Any = c_int) -> Any:
    """Bind a library function. Its first argument, a pointer, is omitted from `arguments`."""
    function = getattr(_library, f"nghttp2_{name}")
    function.argtypes = (c_void_p, *arguments)
    function.restype = result
    return function


def _unchecked(name: str, result: Any = c_int) -> Any:
    """Bind a hot-path function without argument checks. Pass only C ints or ctypes objects."""
    function = _function(name, result=result)
    function.argtypes = None
    return function


def _callback(*arguments: Any, result: Any = c_int) -> Any:
    return PYFUNCTYPE(result, c_void_p, *arguments, py_object)


session_server_new2 = _function("session_server_new2", c_void_p, py_object, c_void_p)
session_del = _function("session_del", result=None)
mem_recv = _function("session_mem_recv", c_char_p, c_size_t, result=c_ssize_t)
mem_send = _unchecked("session_mem_send", c_ssize_t)
want_read = _function("session_want_read")
resume_data = _function("session_resume_data", c_int)
consume_connection = _function("session_consume_connection", c_size_t)
consume_stream = _function("session_consume_stream", c_int, c_size_t)
set_local_window_size = _function("session_set_local_window_size", c_uint8, c_int, c_int)
get_last_proc_stream_id = _function("session_get_last_proc_stream_id")
terminate_session = _function("session_terminate_session", c_uint32)
submit_settings = _function("submit_settings", c_uint8, c_char_p, c_size_t)
submit_response = _unchecked("submit_response")
submit_trailer = _unchecked("submit_trailer")
submit_rst_stream = _function("submit_rst_stream", c_uint8, c_int, c_uint32)
submit_goaway = _function("submit_goaway", c_uint8, c_int, c_uint32, c_char_p, c_size_t)
memmove = PYFUNCTYPE(None, c_void_p, c_char_p, c_size_t)(("memmove", _library))

_CALLBACKS = {
    "on_begin_headers": _callback(c_void_p),
    "on_header": _callback(c_void_p, c_char_p, c_size_t, c_char_p, c_size_t, c_uint8),
    "on_frame_recv": _callback(c_void_p),
    "on_data_chunk_recv": _callback(c_uint8, c_int, BYTES, c_size_t),
    "on_stream_close": _callback(c_int, c_uint32),
}
READ = _callback(c_int, c_void_p, c_size_t, POINTER(c_uint32), c_void_p, result=c_ssize_t)
_kept: list[object] = []
"""Keeps alive the Python objects that the library has pointers to."""


class DataProvider(Structure):
    _fields_ = (("source", c_void_p), ("read_callback", READ))


def callbacks(**functions: Callable[..., int]) -> c_void_p:
    made = _new("session_callbacks")
    for name, function in functions.items():
        callback = _CALLBACKS[name](function)
        _kept.append(callback)
        _function(f"session_callbacks_set_{name}_callback", c_void_p, result=None)(made, callback)
    return made


def options() -> c_void_p:
    made = _new("option")
    # HTTP's rules for headers would refuse etcd's Go clients: some send a URL as :authority.
    for name in ("no_auto_window_update", "no_closed_streams", "no_http_messaging"):
        _function(f"option_set_{name}", c_int, result=None)(made, 1)
    set_limit = _function("option_set_stream_reset_rate_limit", c_uint64, c_uint64, result=None)
    set_limit(made, RESETS_AT_ONCE, RESETS_A_SECOND)
    return made


@lru_cache(maxsize=64)
def fields(headers: Headers, status: int = 0) -> tuple[object, c_size_t]:
    """Return the headers as an array of nghttp2_nv, and its length."""
    if status:
        headers = ((b":status", b"%d" % status), *headers)
    each = [_Field(name, value, len(name), len(value), 0) for name, value in headers]
    return (_Field * len(each))(*each), c_size_t(len(each))


def _new(kind: str) -> c_void_p:
    made = c_void_p()
    if _function(f"{kind}_new")(byref(made)):
        raise MemoryError
    return made
