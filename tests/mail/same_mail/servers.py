# SPDX-License-Identifier: MIT
"""The mail servers, by their names on the command line."""

from kit.trials.server_exim import EximHeavy, EximLight
from kit.trials.server_haraka import Haraka
from kit.trials.server_postfix import Postfix
from server_gate import Gate, GateFrameworks
from server_hosting import Hosting
from server_kumomta import KumoMTA

SERVERS = {"postfix": Postfix, "exim-light": EximLight, "exim-heavy": EximHeavy, "haraka": Haraka, "gate": Gate,
           "gate-frameworks": GateFrameworks, "kumomta": KumoMTA, "hosting": Hosting}
