"""`Context`: sends and receives one message after another over an nng socket (nng_ctx(5)).

Results are reported through callbacks. pynng 0.9 has contexts too, but with three problems:
* If a message cannot be sent, nng_ctx_send(3) gives it back. pynng forgets it, which leaks memory.
* pynng looks up the connection of a received message in a table that grows without limit.
* For each message it creates a new asynchronous operation and wakes trio in an expensive way, even
  if the message is sent immediately. That was half of the processor time of a round trip.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress

import pynng
from pynng import ffi, lib
from pynng._aio import _aio_map
from pynng.exceptions import check_err

from raftd.scheduler.scheduler import Scheduler

ROUTING_BYTES = 64
"""Room for nng's own request header, which counts as part of a message."""
Received = Callable[[bytes, int], None]
"""Takes a message, and nng's number of the connection that it came from (0 for responses)."""


class Context:
    """One context of `socket`."""

    def __init__(
        self,
        scheduler: Scheduler,
        socket: pynng.Socket,
        received: Received,
        failed: Callable[[pynng.NNGException], None],
    ) -> None:
        """Each call of `receive` leads to one call of `received` or `failed` in the event loop, or
        to none if the context was closed."""
        self._is_request = isinstance(socket, pynng.Req0)
        self._context = socket.new_context()
        self._next = scheduler.next
        self._received = received
        self._failed = failed
        self._closed = False
        self._is_receiving = False
        pointer = ffi.new("nng_aio **")
        # In one of nng's threads, pynng calls the function that _aio_map has for a number, once.
        self._callback = self._on_complete
        self._number = id(self._callback)
        number = ffi.cast("void *", self._number)
        check_err(lib.nng_aio_alloc(pointer, lib._async_complete, number))  # noqa: SLF001
        self._receiving = pointer[0]
        check_err(lib.nng_aio_alloc(pointer, ffi.NULL, ffi.NULL))
        self._sending = pointer[0]
        self._is_sending = False
        self._sent = False
        self._pointer = ffi.new("nng_msg **")

    def send(self, data: bytes) -> bool:
        """Send a message. Return True if it was sent, and False if the connection is full and it
        will be sent later. Raises pynng.NNGException if it will never be sent."""
        self._sent = False
        if self._closed:
            check_err(lib.NNG_ECLOSED)
        pointer = self._pointer
        check_err(lib.nng_msg_alloc(pointer, 0))
        message = pointer[0]
        check_err(lib.nng_msg_append(message, data, len(data)))
        # Not for responses: if this attempt failed, nng would forget to whom it responds.
        flags = lib.NNG_FLAG_NONBLOCK
        if self._is_request and lib.nng_ctx_sendmsg(self._context.context, message, flags) == 0:
            self._sent = True
            return True
        lib.nng_aio_set_msg(self._sending, message)
        lib.nng_ctx_send(self._context.context, self._sending)
        self._is_sending = True
        return self.has_sent()

    def has_sent(self) -> bool:
        """Return whether the last message was sent. Raises pynng.NNGException if that failed."""
        if self._is_sending and not lib.nng_aio_busy(self._sending):
            check_err(self._finish_send())
        return self._sent

    def stop_sending(self) -> bool:
        """Stop sending the last message. Return True if it was already sent."""
        if self._is_sending:
            # This needs nng 1.11. In 1.12, it overwrites the result of a finished operation.
            lib.nng_aio_cancel(self._sending)
            lib.nng_aio_wait(self._sending)
            self._finish_send()
        return self._sent

    def _finish_send(self) -> int:
        """Clean up after sending. Return nng's error code, or 0 if the message was sent."""
        error: int = lib.nng_aio_result(self._sending)
        self._is_sending = False
        self._sent = error == 0
        if not self._sent:
            lib.nng_msg_free(lib.nng_aio_get_msg(self._sending))  # nng has given it back
        return error

    def receive(self) -> None:
        """Receive the next request, or the response to a request that may still be unsent."""
        if self._closed:
            return
        self._is_receiving = True
        _aio_map[self._number] = self._callback
        lib.nng_ctx_recv(self._context.context, self._receiving)

    def close(self) -> None:
        """Close the context, and stop all callbacks. A second call does nothing."""
        if self._closed:
            return
        self._closed = True
        with suppress(pynng.Closed):  # in a node that fails, the dialer closes the socket first
            self._context.close()
        self.stop_sending()
        if not self._is_receiving:
            self._free()

    def _on_complete(self) -> None:
        """Pass the completed operation to the event loop. Runs in one of nng's threads."""
        self._next(self._deliver)

    def _deliver(self) -> None:
        self._is_receiving = False
        error = lib.nng_aio_result(self._receiving)
        if error != 0:
            if self._closed:
                self._free()
            else:
                self._failed(_exception(error))
            return
        message = lib.nng_aio_get_msg(self._receiving)
        data = ffi.buffer(lib.nng_msg_body(message), lib.nng_msg_len(message))[:]
        pipe_id = 0 if self._is_request else lib.nng_pipe_id(lib.nng_msg_get_pipe(message))
        lib.nng_msg_free(message)
        if self._closed:
            self._free()
        else:
            self._received(data, pipe_id)

    def _free(self) -> None:
        _aio_map.pop(self._number, None)
        del self._callback  # a reference cycle
        lib.nng_aio_free(self._receiving)
        lib.nng_aio_free(self._sending)


def _exception(error: int) -> pynng.NNGException:
    try:
        check_err(error)
    except pynng.NNGException as exception:
        return exception
    raise AssertionError(error)
