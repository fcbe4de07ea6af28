# SPDX-License-Identifier: MIT
"""The most recipients that Exim sends in one connection. No expansion yields max_rcpt, so 'on' writes it into a macro."""
import re
from collections.abc import Iterable

MACRO = "Slotshare_largest"
DEFAULT = 100  # of max_rcpt


def definition(statements: Iterable[str]) -> str:
    """Return the macro for a configuration. It is 0 if some max_rcpt is unlimited, or is no plain number."""
    sizes = [DEFAULT]
    for text in statements:
        if "max_rcpt" in text:
            plain = re.fullmatch(r"max_rcpt\s*=\s*([1-9]\d{0,5})", text)
            sizes.append(int(plain[1]) if plain else 0)
    return f"{MACRO}='{0 if 0 in sizes else max(sizes)}'"


def problems(transports: dict[str, dict[str, str]]) -> list[str]:
    """Compare max_rcpt with the macro, which Exim shows within event_action unless the operator's macros replace it."""
    return [f"max_rcpt of the transport {name} has changed, so limits count too few recipients: run 'slotshare exim on'"
            for name, options in transports.items()
            if (known := re.search(r"max_rcpt=\S*'([1-9]\d*)'", options["event_action"]))
            and not 0 < int(options["max_rcpt"]) <= int(known[1])]
