# SPDX-License-Identifier: MIT
"""The status page as an operator sees it: its visible text, links, commands and fields. Nothing here knows an id of the page."""

import collections
import json

from kit.polling import wait_for

URL = "http://127.0.0.1:8946/"

# links: (text, address) of those that open another view
View = collections.namedtuple("View", "question headline text links")

VISIBLE = "const visible = selector => [...document.querySelectorAll(selector)].filter(each => each.checkVisibility());"
LOOK = """[document.querySelector("h1").innerText, document.body.innerText,
  visible("a[href^='#']").map(link => [link.innerText, link.hash]).filter(([, hash]) => hash.includes("="))]"""
# Each with the words of its paragraph that lead up to it
COMMANDS = """visible("code").map(code =>
  (code.closest("p")?.innerText.split(code.innerText)[0] ?? "").split(/slotshare |\\n/).at(-1) + code.innerText)"""

# The page asks the bridge several times for one view. It is complete when no request has been under way for a moment.
COUNT_REQUESTS = """window.pending ??= (original => {
  const pending = {count: 0, ended: 0};
  window.fetch = (...request) => {
    pending.count++;
    return original(...request).then(async answer => (await answer.clone().text(), answer))
      .finally(() => setTimeout(() => (pending.count--, pending.ended++), 100));
  };
  return pending;
})(window.fetch.bind(window))"""


class Page:
    def __init__(self, browser, note, patience):
        self.browser, self.note, self.patience = browser, note, patience
        wait_for("the page is loaded", lambda: self.run("location.protocol == 'http:' && document.readyState == 'complete'"), patience)
        self.run(COUNT_REQUESTS)

    def run(self, expression):
        return self.browser.run(f"(() => {{ {VISIBLE} return {expression}; }})()")

    def look(self, question):
        """Return what the page shows after its next update."""
        older = self.run("pending.ended + pending.count")
        wait_for("the page is updated", lambda: self.run(f"pending.ended > {older} && pending.count == 0"), self.patience, 0.1)
        headline, text, links = self.run(LOOK)
        self.note(f"{question}\n{text}\n{links}")
        return View(question, headline, text, links)

    def go(self, address, question):
        self.run(f"location.hash = {json.dumps(address)}")
        return self.look(question)

    def overview(self):
        view = self.go("", "the page")
        return self.look("the page") if self.enter("input[type=search]", "") else view

    def search(self, name):
        if self.run("location.hash"):
            self.go("", "the page")
        self.enter("input[type=search]", name)
        self.browser.press("Enter")
        return self.look(f"the page's search for {name}")

    def enter(self, selector, text):
        """Type into the first such field. Return whether that has changed it."""
        before = self.run(f"(field => (field?.focus(), field?.select(), field?.value))(visible({json.dumps(selector)})[0])")
        if before in (None, text):
            return False
        self.browser.write(text)
        return True

    def commands_with(self, number):
        """Fill in the page's form, if it has one, and return all commands."""
        self.enter("input[type=number]", str(number))
        return self.run(COMMANDS)
