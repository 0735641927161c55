"""How much of a file is in the page cache."""
import ctypes
import mmap


def cached_share(path):
    with open(path, "rb") as file, mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_COPY) as mapped:
        pages = (ctypes.c_ubyte * (len(mapped) // mmap.PAGESIZE))()
        address = ctypes.c_void_p(ctypes.addressof(ctypes.c_char.from_buffer(mapped)))
        assert ctypes.CDLL(None).mincore(address, ctypes.c_size_t(len(pages) * mmap.PAGESIZE), pages) == 0
    return sum(page & 1 for page in pages) / len(pages)


def cached_bytes(paths):
    sizes = {path: path.stat().st_size for path in paths}
    return sum(cached_share(path) * size for path, size in sizes.items() if size >= mmap.PAGESIZE)
