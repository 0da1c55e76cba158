"""With this directory in PYTHONPATH, a node copies each message for another one to `sent`."""

from pathlib import Path

from raftd.wire import codec, joining


def copying(encode, kind):
    def encode_and_copy(message):
        data = encode(message)
        with Path("sent").open("a") as file:
            file.write(f"{kind} {data.hex()}\n")
        return data

    return encode_and_copy


codec.encode = copying(codec.encode, "member")
joining.encode = copying(joining.encode, "guest")
