# SPDX-License-Identifier: MIT
"""The files with which the hosts of a trial begin."""

import fcntl
import os
import sys

from kit import namespaces
from kit.servers import overlay, packages
from kit.servers.unpack import Missing


def prepare_layer(server, options, work):
    """Install the mail server and slotshare into a layer that the hosts of all trials share. Return its directory."""
    if os.geteuid() != 0:
        raise Missing("needs root, for namespaces and mounts")
    os.makedirs(work, exist_ok=True)
    with open(f"{options.cache}/lock", "w", encoding="ascii") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        unpacked = server.fetch(options.cache, options.release)
        python = options.short and packages.oldest_python(options.cache)
    try:
        namespaces.enter(namespaces.NEWNS)
        # `cmake --install` writes a manifest into the build, which is not ours to change.
        namespaces.shell(f"""unshare --net --pid --fork ip link add type veth
            mount -t tmpfs -o mode=755 tmpfs '{work}'; cd '{work}'; mkdir upper work; mknod null c 1 3
            mkdir probe; mount -t overlay overlay -o lowerdir=/,upperdir=upper,workdir=work probe; umount probe
            mount -t overlay overlay -o 'lowerdir={options.build},upperdir=upper,workdir=work' '{options.build}'""")
    except (OSError, namespaces.Failed) as problem:
        raise Missing(f"needs namespaces, overlayfs and veth: {' '.join(str(problem).split()[-12:])}") from problem
    root = f"{work}/image"
    try:
        overlay.make(root, unpacked, options.build, server.own)
        overlay.add_user(root)
    except Missing as problem:  # overlayfs works, so this is no reason to skip
        sys.exit(f"cannot install {options.build}: {problem}")
    namespaces.shell(f"""chroot '{root}' sh -ec '
        for folder in lib libexec; do # paths that a build for /usr/local has compiled in
            mkdir -p /usr/local/$folder; rm -rf /usr/local/$folder/slotshare; ln -s /usr/$folder/slotshare /usr/local/$folder
        done
        [ -e /etc/services ] || printf "smtp 25/tcp\\nsubmission 587/tcp\\n" >/etc/services'
        mkdir '{root}/etc/same-mail'; cd '{root}/etc/same-mail'
        for name in receiver a b; do
            openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout $name.pem -out $name.crt \\
                -subj /CN=$name -addext subjectAltName=DNS:mx.shared.example,DNS:secure.example,DNS:relay.example
            cat $name.crt >>$name.pem
        done
        cat a.crt b.crt >clients.crt; chmod 644 *""")
    if python:
        namespaces.shell(f"""tar -cC '{python}' usr | tar -xC '{root}' --skip-old-files; cd '{root}/usr/bin'
            sed -i '1s|.*|#!/usr/bin/python3.9|' $(grep -lI '^#!.*python3' slotshare-*)""")
    server.install(root)
    namespaces.shell(f"umount --recursive '{root}'")
    return f"{root}.memory/upper"
