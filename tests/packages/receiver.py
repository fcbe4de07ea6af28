#!/usr/bin/python3
# SPDX-License-Identifier: MIT
"""A slow SMTP server on the given address. For each message, it prints the most connections that were open at once."""
import asyncio
import sys


class Receiver:
    def __init__(self) -> None:
        self.connections = self.peak = 0

    async def serve(self, source: asyncio.StreamReader, sink: asyncio.StreamWriter) -> None:
        self.connections += 1
        self.peak = max(self.peak, self.connections)
        try:
            sink.write(b"220 edge.omniti.com\r\n")
            while (verb := (await source.readline())[:4].upper()) not in (b"", b"QUIT"):
                if verb == b"DATA":
                    sink.write(b"354 go on\r\n")
                    await source.readuntil(b"\r\n.\r\n")
                    await asyncio.sleep(1)
                    print(self.peak, flush=True)
                sink.write(b"250 ok\r\n")
            sink.write(b"221 bye\r\n")
        finally:
            self.connections -= 1
            sink.close()


async def main() -> None:
    server = await asyncio.start_server(Receiver().serve, sys.argv[1], 25)
    await server.serve_forever()


asyncio.run(main())
