"""Other processors and C libraries: arm64 under qemu-user, and musl."""
import glob
import os
import re
import subprocess
from pathlib import Path

import pytest

from commands import make_variable, run
from lone_node import Node
from sandbox import plain_folder
from warren import QUORUM, build, top

pytestmark = [pytest.mark.alone, pytest.mark.unsampled, pytest.mark.timeout(7200)]
JOBS = f"-j{os.cpu_count()}"
ARM64 = Path(plain_folder("arm64"))
SYSROOT = ARM64 / "sysroot"
QEMU = ["qemu-aarch64", "-L", str(SYSROOT)]


def fetch_sysroot(packages):
    """Unpacks Debian's arm64 packages with an apt state of our own, so that the host stays as it is."""
    state = ARM64 / "apt"
    for name in ("lists/partial", "archives/partial"):
        (state / name).mkdir(parents=True, exist_ok=True)
    (state / "status").touch()
    settings = ["APT::Architecture=arm64", "APT::Architectures=arm64", f"Dir::State={state}",
                f"Dir::State::status={state}/status", f"Dir::Cache={state}", "APT::Update::Post-Invoke="]
    apt = ["apt-get", "-qq", *(f"-o{setting}" for setting in settings)]
    run(*apt, "update")
    run(*apt, "install", "-y", "--download-only", "--no-install-recommends", *packages)
    for package in glob.glob(f"{state}/archives/*.deb"):
        run("dpkg-deb", "--extract", package, SYSROOT)
    for link in SYSROOT.rglob("*.so*"):
        if link.is_symlink() and (target := os.readlink(link)).startswith("/"):
            link.unlink()
            link.symlink_to(os.path.relpath(f"{SYSROOT}{target}", link.parent))


@pytest.fixture(scope="module")
def cross_make():
    packages = [p for p in make_variable("PACKAGES").split() if p.endswith("-dev")]
    packages += ["check", "libgcc-12-dev"]
    stamp = ARM64 / "packages"
    if not stamp.exists() or stamp.read_text() != str(packages):
        fetch_sysroot(packages)
        stamp.write_text(str(packages))
    env = {"PKG_CONFIG_SYSROOT_DIR": str(SYSROOT),
           "PKG_CONFIG_LIBDIR": f"{SYSROOT}/usr/lib/aarch64-linux-gnu/pkgconfig"}
    tools = [f"{tool.upper()}=aarch64-linux-gnu-{tool}" for tool in ("ar", "ld", "objcopy")]
    return lambda target: run("make", "-s", JOBS, f"B={ARM64}", "CC=clang-22 --target=aarch64-linux-gnu",
                              "OPT=-O2", *tools, f"CFLAGS=--sysroot={SYSROOT}", target, env=env)


def test_data_moves_between_this_machine_and_arm64(cross_make, box):
    cross_make("programs")
    bodies = []
    with Node(box, "warren.wal_file_bytes = 1MiB\n") as node:
        for node.wrap, node.programs in (([], build), (QEMU, ARM64), ([], build)):
            with node.start().connect() as connection:
                channel = connection.channel()
                channel.queue_declare("q", durable=True, arguments=QUORUM)
                assert [channel.basic_get("q")[2] for _ in bodies] == bodies
                channel.confirm_delivery()
                for size in [1, 100, 300_000] * 8:  # Enough to move entries from the log into segments.
                    bodies.append(os.urandom(size))
                    channel.basic_publish("", "q", bodies[-1])
            assert node.stop() == 0


@pytest.fixture(scope="module")
def arm64_unit_programs(cross_make):
    cross_make("unit-programs")


# qemu-user passes on only the first four bytes of SO_MEMINFO, so no program can measure a socket under it.
NEEDS_KERNEL = {"tests/unit/base/test_socket_share.c"}
UNIT_TESTS = set(glob.glob("tests/unit/**/test_*.c", root_dir=top, recursive=True))


@pytest.mark.parametrize("source", sorted(UNIT_TESTS - NEEDS_KERNEL))
def test_a_unit_test_passes_on_arm64(arm64_unit_programs, source):
    output = run(*QEMU, ARM64 / source.removesuffix(".c"), env={"CK_TIMEOUT_MULTIPLIER": "30"})
    assert re.search(r"Checks: [1-9]\d*, Failures: 0, Errors: 0", output)


def symbols(option, *files):
    listing = subprocess.run(["nm", "--portability", *option.split(), *files], capture_output=True, text=True)
    return {line.split()[0].split("@")[0] for line in listing.stdout.splitlines() if " " in line}


def test_the_sources_compile_with_musl_and_use_nothing_that_it_lacks(tmp_path):
    """Debian has the other libraries for glibc only, so the programs are not linked."""
    triplet = f"{os.uname().machine}-linux-gnu"
    musl_triplet = triplet.replace("gnu", "musl")
    archives = make_variable("ARCHIVES", f"B={tmp_path}").split() + [f"{tmp_path}/lib/gen.a"]
    objects = [f"{tmp_path}/obj/node/{name}.o" for name in ("server/main", "tools/ctl/warrenctl",
                                                            "tools/migrate/main")]
    # musl dropped this line in 1.2.5. In C23 it contradicts musl's own libgen.h.
    header = Path(f"/usr/include/{musl_triplet}/string.h").read_text().replace("char *basename();", "")
    (tmp_path / "include").mkdir()
    (tmp_path / "include/string.h").write_text(header)
    run("make", "-sk", JOBS, f"B={tmp_path}", f"CC=clang-22 --target={musl_triplet}", "OPT=-O1",
        f"CPPFLAGS=-nostdlibinc -isystem {tmp_path}/include -isystem /usr/include/{musl_triplet} "
        f"-idirafter /usr/include -idirafter /usr/include/{triplet}", *archives, *objects)
    flags = " ".join(make_variable(f"{name}_LIBS") for name in ("PKG", "MIGRATE", "TERMINAL")).split()
    # Some files with the plain name are linker scripts.
    libraries = [path for flag in flags for path in glob.glob(f"/usr/lib/{triplet}/lib{flag[2:]}.so*")]
    musl = glob.glob(f"/usr/lib/{musl_triplet}/libc.a")
    libgcc = run("clang-22", "-print-libgcc-file-name").strip()
    available = symbols("--defined-only", *archives, *objects, *musl, libgcc)
    available |= symbols("--defined-only --dynamic", *libraries)
    needed = symbols("--undefined-only", *archives, *objects)
    assert "malloc" in needed and needed - available <= {"_GLOBAL_OFFSET_TABLE_"}
