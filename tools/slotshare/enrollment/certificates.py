# SPDX-License-Identifier: MIT
"""Keys and certificates, as PEM text. The openssl program does all cryptography."""
from __future__ import annotations

import hashlib
import os
import re
import secrets
import ssl
import subprocess
import tempfile
import time
from pathlib import Path

from .base import UNAVAILABLE, Failure

DAY = 86400
BACKDATED = DAY  # so that a member whose clock is behind accepts a new certificate
CA_DAYS = 36500  # nothing renews a CA unattended, so it must not expire
PEM = re.compile(r"-----BEGIN CERTIFICATE-----\n[A-Za-z0-9+/=\n]+-----END CERTIFICATE-----\n")

# Only the public key is taken from a request. The CA also signs the handshakes of the enrollment server.
SETTINGS = """[req]
distinguished_name = subject
[subject]
[ca]
default_ca = signer
[signer]
database = index
serial = serial
new_certs_dir = .
default_md = sha256
policy = policy
copy_extensions = none
[policy]
commonName = supplied
[authority]
basicConstraints = critical, CA:TRUE, pathlen:0
keyUsage = critical, keyCertSign, cRLSign, digitalSignature
subjectKeyIdentifier = hash
[member]
basicConstraints = critical, CA:FALSE
keyUsage = critical, digitalSignature
extendedKeyUsage = serverAuth, clientAuth
subjectAltName = DNS:{name}
"""


def attempt(*words: str, **files: str) -> subprocess.CompletedProcess[str]:
    """Run openssl in a private directory that has these files."""
    with tempfile.TemporaryDirectory(prefix="slotshare-") as directory:
        for name, text in files.items():
            Path(directory, name).write_text(text, encoding="ascii", errors="replace")
        try:
            return subprocess.run(["openssl", *words], cwd=directory, stdin=subprocess.DEVNULL, capture_output=True,
                                  encoding="ascii", errors="replace", check=False, env={**os.environ, "LC_ALL": "C"})
        except OSError as error:
            raise Failure(UNAVAILABLE, f"cannot run openssl: {error.strerror}; install the package openssl") from None


def openssl(*words: str, **files: str) -> str:
    done = attempt(*words, **files)
    if done.returncode != 0:
        raise Failure(UNAVAILABLE, f"openssl {words[0]} failed: {' '.join(done.stderr.split())[:300]}")
    return done.stdout


def new_key() -> str:
    return openssl("genpkey", "-algorithm", "EC", "-pkeyopt", "ec_paramgen_curve:prime256v1")


def request(key: str) -> str:
    return openssl("req", "-new", "-config", "settings", "-key", "key", "-subj", "/CN=slotshare",
                   key=key, settings=SETTINGS.format(name="none"))


def sign(csr: str, name: str, days: int, *words: str, **files: str) -> str:
    start, end = (time.strftime("%Y%m%d%H%M%SZ", time.gmtime(time.time() + offset)) for offset in (-BACKDATED, days * DAY))
    return openssl("ca", "-batch", "-notext", "-config", "settings", "-in", "csr", "-startdate", start, "-enddate", end, *words,
                   csr=csr, settings=SETTINGS.format(name=name), index="", serial=f"40{secrets.token_hex(15)}\n", **files)


def new_authority(key: str) -> str:
    return sign(request(key), "none", CA_DAYS, "-selfsign", "-keyfile", "key", "-extensions", "authority",
                "-subj", f"/CN=slotshare authority {secrets.token_hex(4)}", key=key)


def issue(csr: str, name: str, days: int, ca: str, ca_key: Path) -> str:
    return sign(csr, name, days, "-cert", "ca", "-keyfile", str(ca_key), "-extensions", "member", "-subj", "/CN=slotshare", ca=ca)


def revocation_list(serials: list[str], ca: str, ca_key: Path) -> str:
    """Return a CRL that is valid at all times, because bridges refuse every certificate under one that is not."""
    index = "".join(f"R\t491231235959Z\t000101000000Z\t{serial}\tunknown\t/CN=slotshare\n" for serial in serials)
    return openssl("ca", "-gencrl", "-config", "settings", "-cert", "ca", "-keyfile", str(ca_key),
                   "-crl_lastupdate", "20000101000000Z", "-crl_nextupdate", "99991231235959Z",
                   ca=ca, index=index, settings=SETTINGS.format(name="none"))


def serial(certificate: str) -> str:
    return openssl("x509", "-in", "it", "-noout", "-serial", it=certificate).strip().partition("=")[2]


def pin(certificate: str) -> str:
    return hashlib.sha256(ssl.PEM_cert_to_DER_cert(certificate)).hexdigest()


def split(bundle: str) -> list[str]:
    return PEM.findall(bundle)


def is_signed_by(certificate: str, bundle: str, name: str) -> bool:
    """Return whether a CA of the bundle has issued it for this member, even if it has expired."""
    return attempt("verify", "-no_check_time", "-trusted", "bundle", "-verify_hostname", name, "certificate",
                   certificate=certificate, bundle=bundle).returncode == 0


def have_same_key(certificate: str, csr: str) -> bool:
    return openssl("x509", "-in", "it", "-noout", "-pubkey", it=certificate) == openssl("req", "-in", "it", "-noout", "-pubkey", it=csr)


def is_of_key(certificate: str, key: str) -> bool:
    public = attempt("pkey", "-in", "it", "-pubout", it=key).stdout
    return bool(public) and public == attempt("x509", "-in", "it", "-noout", "-pubkey", it=certificate).stdout


def validity(certificate: str) -> tuple[int, int]:
    """Return when it was issued, and when it expires."""
    dates = openssl("x509", "-in", "it", "-noout", "-startdate", "-enddate", it=certificate).splitlines()
    start, end = (ssl.cert_time_to_seconds(line.partition("=")[2]) for line in dates)
    return start + BACKDATED, end
