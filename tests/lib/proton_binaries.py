"""Importing this makes Qpid Proton return a binary value as bytes.

Version 0.40 returns a view of the message's memory, which it frees with the message. So
`receiver.receive().body` would read freed memory.
"""
import cproton

cproton.bytes2py = cproton.bytes2pybytes
