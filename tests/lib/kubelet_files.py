"""The programs and the images that kubelet.py needs. No image registry is used."""
import hashlib
import io
import json
import shutil
import tarfile
from pathlib import Path

import pytest

from base_image import one_at_a_time
from commands import run
from containers import Image, debian_base, image_of, stage
from warren import PREVIOUS_RELEASE, build, release_build

FROM_CONDA_FORGE = ["kubernetes-server=1.34", "kubernetes-client=1.34", "kubernetes-helm", "coredns"]
FROM_DEBIAN = ["containerd", "runc", "containernetworking-plugins", "etcd-server"]
PROGRAMS = Path(build, "kubernetes").absolute()


@one_at_a_time("kubernetes")
def unpack_programs():
    """Keeps them for the next run. Debian's packages are not installed, so the host gets no service."""
    if (PROGRAMS / "unpacked").exists():
        return
    if not shutil.which("micromamba"):
        pytest.skip("fetching Kubernetes needs micromamba")
    shutil.rmtree(PROGRAMS, ignore_errors=True)
    PROGRAMS.mkdir()
    run("micromamba", "create", "--yes", "--quiet", "--prefix", PROGRAMS / "conda", "--override-channels",
        "--channel", "conda-forge", *FROM_CONDA_FORGE)
    run("apt-get", "download", *FROM_DEBIAN, cwd=PROGRAMS)
    for package in PROGRAMS.glob("*.deb"):
        run("dpkg-deb", "--extract", package, PROGRAMS / "debian")
        package.unlink()
    (PROGRAMS / "unpacked").touch()


def previous_tree():
    return Path(release_build(PREVIOUS_RELEASE)).parent


def version_of(programs):
    return run(Path(programs, "warren"), "--version").split()[1]


class Archive:
    """Images in the format of `docker save`."""

    def __init__(self, tar, scratch):
        self.tar, self.scratch, self.manifest = tar, scratch, []

    def add_layer(self, folder):
        packed = self.scratch / "layer.tar"
        run("tar", "-C", folder, "--numeric-owner", "-cf", packed, ".")
        with packed.open("rb") as file:
            digest = hashlib.file_digest(file, "sha256").hexdigest()
        self.tar.add(packed, digest)
        packed.unlink()
        return digest

    def add_json(self, name, value):
        data, entry = json.dumps(value).encode(), tarfile.TarInfo(name)
        entry.size = len(data)
        self.tar.addfile(entry, io.BytesIO(data))

    def add_image(self, tag, layers, **config):
        name = f"{len(self.manifest)}.json"
        self.add_json(name, {
            "os": "linux", "architecture": run("dpkg", "--print-architecture").strip(), "config": config,
            "rootfs": {"type": "layers", "diff_ids": [f"sha256:{digest}" for digest in layers]}})
        self.manifest.append({"Config": name, "RepoTags": [tag], "Layers": layers})


def write_images(path, scratch):
    """Warren and its previous release. Their base also stands in for Debian's image and the pause image."""
    env, user = stage("node")
    variables = [f"{name}={value}" for name, value in env.items()]
    images = [Image(scratch / "new", is_on_debian=True), image_of(previous_tree(), scratch / "old", True)]
    with tarfile.open(path, "w") as tar:
        archive = Archive(tar, scratch)
        base = archive.add_layer(debian_base())
        archive.add_image("pause:test", [base], Env=variables, Entrypoint=["sleep", "infinity"])
        archive.add_image("debian:12-slim", [base], Env=variables)
        for image in images:
            archive.add_image(f"warren:{version_of(image.files / 'usr/bin')}",
                              [base, archive.add_layer(image.files)],
                              Env=variables, User=user, Entrypoint=["docker-entrypoint.sh"])
        archive.add_json("manifest.json", archive.manifest)
