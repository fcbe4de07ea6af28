// SPDX-License-Identifier: MIT
/* The chart of one receiver: queued mail on the left axis, and the attempts of a minute on the right one. */
/* global make, number, counterLink, nameOf, clock */

/**
 * @typedef {(?number)[]} Series the oldest reading first; null: none
 * @typedef {{name: string, queued: Series, sent_per_minute: Series, deferred_per_minute: Series, rejected_per_minute: Series}} MailPast
 */

/**
 * @param {Series} series
 * @returns {number} the end of an axis: a round number with a whole half
 */
function topOf(series) {
  const most = Math.max(2, ...series), step = 10 ** Math.floor(Math.log10(most / 2));
  return 2 * step * Math.ceil(most / 2 / step);
}

/**
 * @param {Series} series
 * @param {number} top
 * @returns {number[][][]} the points of each run of readings
 */
function runsOf(series, top) {
  const runs = [[]];
  series.forEach((n, i) => n === null ? runs.push([]) : runs.at(-1).push([i, 100 - 100 * n / top]));
  return runs.filter(run => run.length > 0);
}

/**
 * @param {MailPast} past
 * @returns {boolean} whether its chart would show any mail
 */
function hasChart(past) { // eslint-disable-line no-unused-vars -- mail.js calls it
  const all = [past.queued, past.sent_per_minute, past.deferred_per_minute, past.rejected_per_minute];
  return past.queued.length > 1 && all.some(series => series.some(n => n > 0));
}

/**
 * @param {MailPast} past with at least two readings
 * @param {number} interval in ms
 * @returns {Element}
 */
function mailChart(past, interval) { // eslint-disable-line no-unused-vars -- mail.js calls it
  const {name, queued} = past;
  const rates = ["sent", "deferred", "rejected"].map(kind => ({kind, series: past[`${kind}_per_minute`]}))
    .filter(({kind, series}) => kind === "sent" || series.some(n => n > 0));
  const left = topOf(queued), right = topOf(rates.flatMap(rate => rate.series)), last = queued.length - 1;
  const most = series => number(Math.max(...series));
  const label = `${nameOf(name).title}: up to ${most(queued)} queued, ` +
    rates.map(({kind, series}) => `${most(series)} ${kind} a minute`).join(", ");
  const strokes = {sent: "—", deferred: "- -", rejected: "···"};

  const span = (classes, ...children) => make("span", {class: classes}, children);
  const ticks = (classes, top) => span(`ticks ${classes}`, [top, top / 2, 0].map(n => span("", number(n))));
  const curve = (kind, series, top) => make("path", {class: kind, d: runsOf(series, top).map(run => `M${run.join("L")}h0`).join("")});
  const area = runsOf(queued, left).map(run => `M${run[0][0]} 100L${run.join("L")}V100`).join("");

  return make("figure", {"data-key": name}, make("figcaption", {}, counterLink(name)),
    make("p", {class: "axis"}, span("queued", "■ queued"),
      span("quiet", rates.map(({kind}) => span(kind, `${strokes[kind]} ${kind} `)), "a minute")),
    make("div", {class: "plot"}, ticks("queued", left),
      make("svg", {class: "chart", viewBox: `0 0 ${last} 100`, preserveAspectRatio: "none", role: "img", "aria-label": label},
        make("path", {class: "grid", d: `M0 0H${last}M0 50H${last}`}), make("path", {class: "area", d: area}),
        curve("queued", queued, left), rates.map(({kind, series}) => curve(kind, series, right))),
      ticks("quiet", right),
      make("p", {class: "axis quiet"}, [last, last / 2, 0].map(ago => span("", when(clock.now - ago * interval / 1000).slice(-5))))));
}
