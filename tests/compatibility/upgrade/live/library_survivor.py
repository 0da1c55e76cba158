"""A program for an earlier library: `library_survivor.py NAME SOCKET LIBRARY NEW`.

It loads NAME from `raftd.client` in the directory LIBRARY, and replaces that directory with NEW, as
an upgrade does. It then loads all other public names, which mixes old and new modules. It calls the
node at SOCKET with both clients, and prints the name of each client that has worked.
"""

import asyncio
import sys
from importlib import import_module, invalidate_caches
from pathlib import Path


def use_client(key):
    with api.Client(socket=socket, timeout=60) as client, client.watch(key) as watch:
        with client.lease(60) as lease, client.session(ttl=60) as session:
            client.put(key, "1", lease=lease)
            lease.keep_alive()
            session.check()
            assert client.get(key).text == next(watch).events[0].text == "1"
            assert [each.text for each in client.range(key)] == ["1"]
            assert [each.text for each in client.history(key)] == ["1"]
        with client.lock("lock", ttl=60) as lock:
            lock.wait(0.01)
            assert client.txn([], [api.Put(key, "2")]).revision > lock.token
        client.delete(key, prefix=True)
        assert client.get(key) is None
    print("Client")


async def use_async_client(key):
    async with api.AsyncClient(socket=socket, timeout=60) as client, client.watch(key) as watch:
        async with await client.lease(60) as lease, await client.session(ttl=60) as session:
            await client.put(key, "1", lease=lease)
            await lease.keep_alive()
            session.check()
            assert (await client.get(key)).text == (await anext(watch)).events[0].text == "1"
            assert [each.text async for each in client.range(key)] == ["1"]
            assert [each.text async for each in client.history(key)] == ["1"]
        async with await client.lock("lock", ttl=60) as lock:
            assert (await client.txn([], [api.Put(key, "2")])).revision > lock.token
        await client.delete(key, prefix=True)
        assert await client.get(key) is None
    print("AsyncClient")


first_name, socket, library, new = sys.argv[1:]
sys.path.insert(0, library)
api = import_module("raftd.client")
assert api.__file__.startswith(library)
if first_name != "nothing":
    getattr(api, first_name)

Path(library).rename(f"{library}.old")
Path(new).rename(library)
invalidate_caches()

for name in api.__all__:
    getattr(api, name)
use_client(f"{first_name}/sync")
asyncio.run(use_async_client(f"{first_name}/async"))
