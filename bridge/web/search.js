// SPDX-License-Identifier: MIT
/* What a search has found. The bridge reads the name, as the commands do. */
/* global make, note, counted, addressOf */

/**
 * @typedef {{domain?: string, knows_domain?: boolean, finds_more: boolean, rows: {role: string}[], verdict: {mail: string}}} Found
 */

/* The bridge asks no name server. These endings tell gmail.com from the login jane.doe; other domains get a link. */
const USUAL_ENDING = /\.([a-z]{2}|com|net|org|edu|gov|info|biz|example)$/;

/**
 * A sender's name can look like a domain. So a name is shown as a domain only if a limit holds such mail, or if there is no such sender,
 * and the domain is known or has a usual ending.
 * @param {Found} status
 * @param {boolean} hasSender
 * @returns {boolean}
 */
function isFoundDomain({domain, knows_domain: isKnown, verdict}, hasSender) { // eslint-disable-line no-unused-vars -- cluster.js calls it
  return Boolean(domain) && (!["unknown", "may wait"].includes(verdict.mail) || (!hasSender && (isKnown || USUAL_ENDING.test(domain))));
}

/**
 * @param {Found} status of a name that is not shown as a domain
 * @returns {HTMLElement | undefined}
 */
function offerOfDomain({domain}) { // eslint-disable-line no-unused-vars -- cluster.js calls it
  return domain && note(make("a", {href: addressOf({counter: `domain:${domain}`})}, `The limits on mail to a domain ${domain}`));
}

/**
 * @param {string} name
 * @param {Found} status
 * @param {{matches?: Array, more?: boolean}} senders
 * @returns {string}
 */
function foundHeadline(name, status, {matches = [], more}) { // eslint-disable-line no-unused-vars -- cluster.js calls it
  const amount = (count, word, isCut) => `${isCut ? "more than " : ""}${counted(count, word)}`;
  const receivers = status.rows.filter(row => row.role === "matches").length;
  return `“${name}”: ${amount(matches.length, "sender", more)} and ${amount(receivers, "receiver", status.finds_more)} found`;
}
