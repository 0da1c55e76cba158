"""Self-signed keys, and other programs' ends of an encrypted connection."""

import ssl
import subprocess
from functools import cache

from raftd.config import x509
from raftd.transport.trust import OwnKey, Trust


@cache
def key_of(name, number=0, *, ca=False, signer=None, more=""):
    """All keys of one name have the same subject, and nothing else that tells them apart."""
    command = (
        "openssl req -x509 -config /dev/null -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc"
        f" -keyout - -days 9 -subj /CN={name} -addext basicConstraints=CA:{str(ca).upper()}"
        f" -addext subjectKeyIdentifier=none -addext authorityKeyIdentifier=none {more}"
    ).split()
    with x509.as_file(pem(signer) + signer.key if signer else "") as file:
        made = subprocess.run(
            [*command, *(["-CA", file, "-CAkey", file] if signer else [])],
            pass_fds=[int(file.rpartition("/")[2])],
            capture_output=True,
            text=True,
            check=True,
        ).stdout
    return OwnKey(x509.blocks(made, "CERTIFICATE")[0], made.partition("-----BEGIN CERT")[0])


def pem(key):
    return ssl.DER_cert_to_PEM_cert(key.certificate)


def listing(*names, **settings):
    return Trust({key_of(name).certificate: name for name in names}, **settings)


def client_context(key=None):
    """Accepts every server."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    if key is not None:
        x509.load_key(context, pem(key), key.key)
    return context
