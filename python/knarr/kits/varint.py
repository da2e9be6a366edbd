"""Integers of variable length, seven bits to a byte, as protobuf and HPACK write them."""


def encode_varint(number: int) -> bytes:
    """Encode a number as a varint. A negative number is written as its two's complement in 64 bits."""
    if number < 0:
        number += 2**64
    out = bytearray()
    while number > 0x7F:
        out.append(number & 0x7F | 0x80)
        number >>= 7
    out.append(number)
    return bytes(out)
