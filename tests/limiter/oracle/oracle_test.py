#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../kit/python" "$0" "$@"'
# SPDX-License-Identifier: MIT
# Labels: unsanitized
"""The oracle finds nothing in slotshare, and finds a fault of each kind if the bridges get another file than the model."""
import unittest

import drive
import model
from judge import FindingError

TX = model.Mail(0, "tx", "a.test", "mx1.big.test", 1)


def world(most):
    return model.World([model.Section("all", {}, {model.OPEN: (most, 0)})])


class Oracle(unittest.TestCase):
    def test_seeds(self):
        for seed in (1, 2):
            self.assertEqual(drive.run_seed(seed, steps=3), "", f"seed {seed}")

    def test_an_override_of_an_observed_counter(self):
        """Shares move just after the override. A node that loses its share must report its open connection."""
        observed = model.World([model.Section("each", {}, {model.OPEN: (2, 0)}, count_per=("binding",), enforce=False)])
        mails = [TX._replace(node=node) for node in range(drive.NODES)]
        names = ("--limit", "each", "--binding", "tx")
        with drive.Run(0, observed) as run:
            for _ in range(20):
                run.judge.burst(mails * 2)
                run.judge.release(run.judge.open)
                observed.throttles[observed.counters(TX)[0].key] = 2
                run.command("override", "set", "2", *names, "--for", "1d")
                for mail in mails:
                    run.judge.check_explanation(mail)
                for mail in sorted(mails, key=lambda mail: -run.judge.shown(mail)[0].share):
                    run.judge.probe(mail)
                run.judge.release(run.judge.open)
                observed.throttles.clear()
                run.command("override", "clear", *names)
                for mail in mails:
                    run.judge.check_explanation(mail)

    def test_addresses_and_senders(self):
        """Two nodes share an address. Neither priority nor the section of a binding adds to its connections."""
        sections = [model.Section("", {"binding": ["bulk-2"]}, {model.OPEN: (5, 0)}),
                    model.Section("", {}, {model.OPEN: (2, 0)}, count_per=("address", "domain"), first=("tx",)),
                    model.Section("each", {}, {model.MESSAGES: (12, model.QUOTA_S)}, count_per=("sender",))]
        with drive.Run(0, model.World(sections, ["192.0.2.1", "192.0.2.1", "192.0.2.3"])) as run:
            for node in range(drive.NODES):
                for binding, sender in zip(model.BINDINGS, model.SENDERS[1:], strict=True):
                    run.judge.probe(TX._replace(node=node, binding=binding, sender=sender))
            self.assertEqual([attempt.mail.node for attempt in run.judge.open], [0, 0, 2, 2])
            run.judge.release(run.judge.open)
            run.world.addresses[1] = "192.0.2.2"
            run.reload()
            for node in 2 * [*range(drive.NODES)]:
                run.judge.probe(TX._replace(node=node))
            self.assertEqual(len(run.judge.open), 6)

    def test_over_and_lie(self):
        with drive.Run(0, world(1), world(6).text(), glance=180) as run:
            run.judge.probe(TX)
            self.assertRaisesRegex(FindingError, "^OVER", run.judge.probe, TX)
            run.judge.patience = 0.1
            self.assertRaisesRegex(FindingError, "^LIE", run.settle)

    def test_idle(self):
        with drive.Run(0, world(6), world(1).text()) as run:
            run.judge.probe(TX)
            run.judge.patience = 0.1
            self.assertRaisesRegex(FindingError, "^IDLE", run.judge.probe, TX)


if __name__ == "__main__":
    unittest.main()
