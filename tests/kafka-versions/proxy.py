"""A proxy that makes a Kafka broker offer no newer requests than Redpanda does.

  proxy.py LISTEN:BROKER...      pairs of ports on 127.0.0.1

The broker advertises the port LISTEN. Requests and answers pass unchanged, but for the broker's list of versions. A request that is
newer than that list allows closes its connection, and is named on stderr.
"""

import asyncio
import struct
import sys
from functools import partial

API_VERSIONS = 18
NEWEST = {0: 7, 1: 11, 3: 8, 22: 3}
NAMES = {0: "Produce", 1: "Fetch", 3: "Metadata", 22: "InitProducerId"}


async def frame(reader: asyncio.StreamReader) -> bytes:
    """The next request or answer, without its length."""
    return await reader.readexactly(int.from_bytes(await reader.readexactly(4), "big"))


def limited(answer: bytes, version: int) -> bytes:
    """An answer to ApiVersions with what Redpanda offers of it: older requests, and no features."""
    changed, position = bytearray(answer), 6  # after the correlation id and the error code
    if int.from_bytes(answer[4:6], "big") != 0:
        return answer  # the version of the question itself is too new; this answer lists only that
    compact = version >= 3
    if compact:
        # A count and one more, seven bits a byte.
        count, shift = -1, 0
        while True:
            byte = answer[position]
            count, shift, position = count + ((byte & 0x7F) << shift), shift + 7, position + 1
            if byte < 0x80:
                break
    else:
        count, position = int.from_bytes(answer[6:10], "big"), 10
    for _ in range(count):
        key, least, most = struct.unpack_from(">hhh", answer, position)
        struct.pack_into(">hhh", changed, position, key, least, min(most, NEWEST.get(key, most)))
        position += 7 if compact else 6
    # After the time of throttling stand the features, as tagged fields: none.
    return bytes(changed[: position + 4]) + b"\0" if compact else bytes(changed)


async def requests(client: asyncio.StreamReader, broker: asyncio.StreamWriter, asked: dict[int, int]) -> None:
    while True:
        request = await frame(client)
        key, version, correlation = struct.unpack_from(">hhi", request)
        if version > NEWEST.get(key, version):
            print(f"refused: {NAMES[key]} of version {version}, which was not offered", file=sys.stderr, flush=True)
            return
        if key == API_VERSIONS:
            asked[correlation] = version
        broker.write(len(request).to_bytes(4, "big") + request)
        await broker.drain()


async def answers(broker: asyncio.StreamReader, client: asyncio.StreamWriter, asked: dict[int, int]) -> None:
    while True:
        answer = await frame(broker)
        version = asked.pop(int.from_bytes(answer[:4], "big"), None)
        if version is not None:
            answer = limited(answer, version)
        client.write(len(answer).to_bytes(4, "big") + answer)
        await client.drain()


async def connect(port: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Carries one connection to the broker until either end closes it."""
    writers = [writer]
    try:
        from_broker, to_broker = await asyncio.open_connection("127.0.0.1", port)
        writers.append(to_broker)
        asked: dict[int, int] = {}
        ways = [asyncio.create_task(requests(reader, to_broker, asked)), asyncio.create_task(answers(from_broker, writer, asked))]
        _, open_ways = await asyncio.wait(ways, return_when=asyncio.FIRST_COMPLETED)
        for way in open_ways:
            way.cancel()
        await asyncio.gather(*ways, return_exceptions=True)
    except OSError:
        pass  # the broker is not there; the client learns it by the end of its connection
    finally:
        for end in writers:
            end.close()


async def serve(pairs: list[str]) -> None:
    for pair in pairs:
        own, broker = map(int, pair.split(":"))
        await asyncio.start_server(partial(connect, broker), "127.0.0.1", own)
    await asyncio.Event().wait()


if __name__ == "__main__":
    asyncio.run(serve(sys.argv[1:]))
