"""Request handlers that several tests of the transport share."""

import trio

from raftd.scheduler.future import Future


def welcome(node):
    heard = []

    async def handler(request, ip):
        heard.append((request, ip))
        if request == b"wait":
            await trio.sleep_forever()
        assert request != b"fail"
        return request * 100

    node.serve_anonymous(handler)
    return heard


async def echo(request: bytes) -> bytes:
    return b"answer to " + request


def unanswered(request: bytes, certified: str | None) -> Future[bytes | None]:
    del request, certified
    return Future.done(None)
