"""Debian's slapd on a loopback port, with a directory that the test describes."""
import base64
import contextlib
import os
import signal
import socket
import subprocess
import tempfile

import sandbox
from waiting import wait_until

BASE = "dc=example,dc=com"
PEOPLE, GROUPS = f"ou=people,{BASE}", f"ou=groups,{BASE}"
READER = f"cn=reader,{BASE}"

# As in Active Directory, a bind with a name and no password succeeds.
CONF = """
include /etc/ldap/schema/core.schema
include /etc/ldap/schema/cosine.schema
include /etc/ldap/schema/inetorgperson.schema
modulepath /usr/lib/ldap
moduleload back_mdb
allow bind_anon_dn
{more}
database mdb
suffix {base}
directory {directory}
dbnosync
index objectClass,member eq
access to attrs=userPassword by * auth
access to dn.subtree="ou=groups,{base}" by users read
access to * by * read
"""


def escaped(value):
    return "".join(c if c.isalnum() or not c.isascii() else f"\\{ord(c):02x}" for c in value)


def dn_of(name):
    return f"cn={escaped(name)},{PEOPLE}"


def unit(dn):
    return dn, {"objectClass": "organizationalUnit", "ou": dn.split(",")[0][3:]}


def person(name, password="secret", **more):
    return dn_of(name), {
        "objectClass": "inetOrgPerson",
        "cn": name,
        "sn": "-",
        "userPassword": password,
        **more,
    }


def group(name, *members, parent=GROUPS, **more):
    return f"cn={escaped(name)},{parent}", {
        "objectClass": "groupOfNames",
        "cn": name,
        "member": members,
        **more,
    }


ROOTS = [
    (BASE, {"objectClass": ["dcObject", "organization"], "dc": "example", "o": "Example"}),
    (READER, {"objectClass": "person", "cn": "reader", "sn": "-", "userPassword": "reader-secret"}),
    unit(PEOPLE),
    unit(GROUPS),
]


def ldif(entries):
    lines = []
    for dn, attributes in entries:
        for name, values in {"dn": dn, **attributes}.items():
            for value in [values] if isinstance(values, str) else values:
                lines.append(f"{name}:: {base64.b64encode(value.encode()).decode()}")
        lines.append("")
    return "\n".join(lines) + "\n"


class LdapServer:
    """A context manager. With the Identity `tls` it offers StartTLS on `port`, and TLS on `tls_port`."""

    def __init__(self, entries, tls=None, more="", host="127.0.0.1", port=None):
        base, self.ports_lock = sandbox.reserve()
        self.host, self.port, self.tls_port = host, port or base, base + 1
        self.folder = tempfile.TemporaryDirectory()
        self.conf_path, self.log_path = f"{self.folder.name}/slapd.conf", f"{self.folder.name}/log"
        self.urls = f"ldap://{host}:{self.port}"
        if tls:
            self.urls += f" ldaps://{host}:{self.tls_port}"
            more += f"\nTLSCertificateFile {tls.cert}\nTLSCertificateKeyFile {tls.key}"
            more += f"\nTLSCACertificateFile {tls.issuer.cert}"
        with open(self.conf_path, "w") as f:
            f.write(CONF.format(more=more, base=BASE, directory=self.folder.name))
        self.process = None
        self.load(entries)

    def load(self, entries):
        """Replaces the directory, while the server is stopped."""
        with contextlib.suppress(FileNotFoundError):
            os.remove(f"{self.folder.name}/data.mdb")
        subprocess.run(
            ["/usr/sbin/slapadd", "-q", "-f", self.conf_path],
            input=ldif(ROOTS + entries),
            text=True,
            check=True,
        )

    def start(self):
        def listens():
            assert self.process.poll() is None, self.log()
            with socket.socket() as probe:
                return probe.connect_ex((self.host, self.port)) == 0

        with open(self.log_path, "a") as log:
            command = ["/usr/sbin/slapd", "-f", self.conf_path, "-h", self.urls, "-d", "stats"]
            self.process = subprocess.Popen(command, stdout=log, stderr=log, start_new_session=True)
        wait_until(listens, "slapd to listen")
        return self

    def stop(self):
        self.process.kill()
        self.process.wait()

    @contextlib.contextmanager
    def frozen(self):
        """Connections are accepted, and nothing is answered."""
        self.process.send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self.process.send_signal(signal.SIGCONT)

    def __enter__(self):
        return self.start()

    def __exit__(self, *error):
        self.stop()
        self.folder.cleanup()
        self.ports_lock.close()

    def log(self):
        """Has a line for each connection, bind and search."""
        with open(self.log_path, errors="replace") as f:
            return f.read()

    def conf(self):
        return (
            f"auth_ldap.servers.1 = {self.host}\nauth_ldap.port = {self.port}\n"
            f"auth_ldap.user_dn_pattern = cn=${{username}},{PEOPLE}\n"
        )
