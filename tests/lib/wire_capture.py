"""What passes between the hosts of netns.py."""
import contextlib
import select
import socket
import threading

import netns


@contextlib.contextmanager
def capture():
    """Gives the TCP payloads that pass the switch, by whether they are of the cluster port."""
    with netns.inside(f"{netns.PREFIX}sw"):
        tap = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(3))  # ETH_P_ALL
    seen, is_over = {True: bytearray(), False: bytearray()}, threading.Event()

    def record():
        # What was sent before the end is in the socket by then, so the first gap after it ends the record.
        while True:
            has_ended = is_over.is_set()
            if not select.select([tap], [], [], 0 if has_ended else 0.1)[0]:
                if has_ended:
                    return
                continue
            frame = tap.recv(1 << 17)
            if frame[12:14] == b"\x08\x00" and frame[23] == socket.IPPROTO_TCP:
                seen[(25672).to_bytes(2, "big") in (frame[34:36], frame[36:38])] += frame[54:]

    thread = threading.Thread(target=record)
    thread.start()
    try:
        yield seen
    finally:
        is_over.set()
        thread.join()
        tap.close()
