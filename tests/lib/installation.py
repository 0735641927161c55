"""A folder of Warren's programs in which a test can replace the server, as a package manager would."""
import os
import re
import subprocess
from pathlib import Path

from warren import build


def next_version(server, version):
    """Returns a version that differs in its last digit, and the server's bytes with that version."""
    newer = version[:-1] + "9"
    assert newer != version
    pattern = re.escape(version.encode()) + rb"(?=\0| \(compatible)"
    return newer, re.sub(pattern, newer.encode(), Path(server).read_bytes())


class Installation:
    """Give `folder` to a Cluster as WARREN_BUILD. It begins with links to `programs`."""

    def __init__(self, folder, programs=build):
        self.folder = Path(folder)
        self.server = self.folder / "warren"
        self.install(programs)

    def install(self, programs):
        for program in Path(programs).glob("warren*"):
            (self.folder / "new").symlink_to(program)
            os.replace(self.folder / "new", self.folder / program.name)
        said = subprocess.check_output([self.server, "--version"], text=True)
        self.version = re.match(r"warren (\S+)", said)[1]

    def replace_server(self, content):
        new = self.folder / "warren.new"
        new.write_bytes(content)
        new.chmod(0o755)
        os.replace(new, self.server)

    def upgrade(self):
        """Installs a server that differs only in the last digit of its version, and returns that version."""
        newer, content = next_version(Path(build, "warren"), self.version)
        self.replace_server(content)
        return newer
