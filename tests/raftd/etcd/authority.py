"""`Authority`: an administrator's own CA for the etcd port, made with openssl(1)."""

import ssl
import subprocess

from tests.support.daemons.cluster import free_port

_NEW = "req -x509 -config /dev/null -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"


class Authority:
    def __init__(self, directory, addresses=("127.0.0.1",)):
        self._names = ",".join(f"IP:{each}" for each in addresses)
        self.directory, self.file = directory, directory / "ca.pem"
        self._openssl(
            f"{_NEW} -subj /CN=clients -keyout ca.key -out ca.pem"
            " -addext basicConstraints=critical,CA:TRUE -addext keyUsage=keyCertSign,cRLSign"
        )

    def _openssl(self, words):
        command = ["openssl", *words.split()]
        return subprocess.run(command, cwd=self.directory, check=True, capture_output=True).stdout

    def issue(self, name):
        """Returns the files of the certificate and of its key."""
        self._openssl(
            f"{_NEW} -subj /CN={name} -keyout {name}.key -out {name}.pem -CA ca.pem -CAkey ca.key"
            f" -addext subjectAltName={self._names}"
        )
        return self.directory / f"{name}.pem", self.directory / f"{name}.key"

    def revoke(self, name):
        """Add a revocation list to `file`."""
        (self.directory / "issued").touch()
        (self.directory / "ca.cnf").write_text("[own]\ndatabase = issued\n")
        ca = "ca -config ca.cnf -name own -cert ca.pem -keyfile ca.key -md sha256"
        self._openssl(f"{ca} -revoke {name}.pem")
        self.file.write_bytes(self.file.read_bytes() + self._openssl(f"{ca} -gencrl -crldays 1"))

    def settings(self):
        """The table [etcd] for a node."""
        files = map(str, [self.file, *self.issue("server")])
        paths = dict(zip(["ca_file", "cert_file", "key_file"], files, strict=True))
        return {"listen": f"https://127.0.0.1:{free_port()}", **paths}

    def context(self, *files):
        """For a client with this certificate and key."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(self.file)
        if files:
            context.load_cert_chain(*files)
        return context
