# SPDX-License-Identifier: MIT
"""'slotshare init', 'join', 'leave' and 'enroll': set up a cluster, and keep its certificates valid.

One member, the CA host, has the key of a certificate authority and runs an enrollment server. A new host proves with a
token that the operator has invited it. The token also contains the hash of the CA's certificate, so the host knows the
server before it reveals the token's secret. It then sends a certificate request, and gets a certificate, the
configuration, and a secret with which it renews the certificate. SECURITY.md has the threat model.

Each module imports only those below it:

    init, join, enroll   the commands
    leave                a command, too, and what a clone does before it joins
    renewal              a member's side of renewals
    authority            the CA host's side of all requests
    host                 this host: its files, its bridge and its services
    addresses            those of this host
    protocol             tokens, addresses, and messages over TLS
    certificates         calls of openssl
    config               edits of slotshare.ini
    base                 errors, options, and atomic writes
"""
