# SPDX-License-Identifier: MIT
"""Translate the plans by which PowerMTA warms up an address."""
from __future__ import annotations

import re
import time

from names import NameIndex
from result import LARGEST_RATE, MESSAGES, Result

OPTION = "max-cold-virtual-mta-msg"
PLAN_MAX = 150  # characters of its numbers, so that they fit into a line

Plan = tuple[str, list[int]]  # the place, and the messages of each day


def read_plan(result: Result, place: str, value: str) -> list[int] | None:
    """Return the numbers of "100/day, 200/day"; None, with a message, if warm_up cannot say that."""
    days = [re.fullmatch(r"([0-9]{1,7})/(?:d|day)", day, re.ASCII) for day in re.sub(r"\s", "", value).split(",")]
    numbers = [int(day[1]) for day in days if day]
    while numbers[-2:-1] == numbers[-1:] and len(numbers) > 1 and all(days):
        numbers.pop()
    if all(days) and numbers == sorted(numbers) and (numbers[0] > 0 or numbers == [0]) and \
            numbers[-1] <= LARGEST_RATE and len(" ".join(map(str, numbers))) <= PLAN_MAX:
        return numbers
    result.fail(place, f"{OPTION} {value}: not translated, because it is no short list of rising numbers, such as "
                "100/day,200/day; write a [limit] with warm_up")
    return None


def limit_cold(result: Result, cold: str, plans: dict[str, Plan]) -> None:
    """Limit the virtual MTA `cold`. plans: of domains, patterns and "*"."""
    names = list(plans)
    index = NameIndex([name] for name in names)
    for domain, (place, numbers) in plans.items():
        if numbers == [0]:
            result.fail(place, f"{OPTION}: PowerMTA gives {cold} no mail for {domain}; here, your mail server decides that")
            continue
        inside = names if domain == "*" else [names[i] for i in index.covered([domain])]
        domains = [domain] * (domain != "*") + ["!" + other for other in inside if other not in (domain, "*")]
        header = result.limit(place, f"{cold}-cold" if "cold" not in cold else cold, MESSAGES, f"{numbers[-1]}/86400",
                              "domain", True, bindings=[cold], domains=domains)
        begins = ""
        if header and len(numbers) > 1 and result.sections[header][MESSAGES] == f"{numbers[-1]}/86400":
            days = " ".join(map(str, numbers[:max(2, len(numbers) - 1)]))  # one number would need a percentage
            result.sections[header]["warm_up"] = f"{days} daily from {time.strftime('%Y-%m-%d', time.gmtime())}"
            begins = "; the plan begins today, so write its real first day into warm_up"
        result.fail(place, f"{OPTION}: here, further mail of {cold} waits, and does not leave by the warm address{begins}")
