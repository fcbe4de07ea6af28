// SPDX-License-Identifier: MIT
/* Keep the reader's place in a view. The browser cannot, because on Back it scrolls before the bridge has answered. */
/* global byId */

/**
 * By view: how far it was scrolled when the reader left it, and by which link.
 * @type {Map<string, {top: number, section?: string, hash?: string}>}
 */
const places = new Map();

/**
 * @param {{kind: string, name: string}} view
 * @param {HTMLAnchorElement | null} link
 */
function leavePlace({kind, name}, link) { // eslint-disable-line no-unused-vars -- status.js calls it
  places.set(`${kind} ${name}`, {top: scrollY, section: link?.closest("[id]")?.id, hash: link?.hash});
}

/**
 * Return to the place in a view that has just been drawn. Without one, begin at its first sentence.
 * @param {{kind: string, name: string}} view
 */
function takePlace({kind, name}) { // eslint-disable-line no-unused-vars -- status.js calls it
  const {top = 0, section, hash} = places.get(`${kind} ${name}`) ?? {};
  const link = [...byId(section)?.querySelectorAll("a") ?? []].find(each => each.hash === hash);

  (link ?? byId("first")).focus({preventScroll: true});
  scrollTo(0, top);
  if (kind === "overview") places.clear();
}
