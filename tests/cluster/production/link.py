"""The wide-area link between the clusters: delays and drops the IP packets that run.sh routes to `wan`.

It does the work of `tc qdisc add … netem`, which some kernels lack. The argument is the seed.
SIGUSR1 cuts the link, so that it drops every packet, and SIGUSR2 repairs it.
"""

import fcntl
import os
import random
import select
import signal
import struct
import sys
import time
from collections import deque

# Each applies in each direction, so a round trip takes 80 ms.
DELAY_SECONDS = 0.040
LOSS = 0.01

# From linux/if_tun.h.
TUNSETIFF = 0x400454CA
IFF_TUN = 0x0001
IFF_NO_PI = 0x1000


class Link:
    def __init__(self, seed: str) -> None:
        self.random = random.Random(seed)
        self.is_cut = False
        self.device = os.open("/dev/net/tun", os.O_RDWR)
        fcntl.ioctl(self.device, TUNSETIFF, struct.pack("16sH22x", b"wan", IFF_TUN | IFF_NO_PI))

    def on_signal(self, number: int, _frame: object) -> None:
        self.is_cut = number == signal.SIGUSR1

    def relay(self) -> None:
        in_flight: deque[tuple[float, bytes]] = deque()
        while True:
            timeout = max(0.0, in_flight[0][0] - time.monotonic()) if in_flight else None
            if select.select([self.device], [], [], timeout)[0]:
                packet = os.read(self.device, 65536)
                if not self.is_cut and self.random.random() >= LOSS:
                    in_flight.append((time.monotonic() + DELAY_SECONDS, packet))
            while in_flight and in_flight[0][0] <= time.monotonic():
                os.write(self.device, in_flight.popleft()[1])


if __name__ == "__main__":
    link = Link(sys.argv[1])
    signal.signal(signal.SIGUSR1, link.on_signal)
    signal.signal(signal.SIGUSR2, link.on_signal)
    link.relay()
