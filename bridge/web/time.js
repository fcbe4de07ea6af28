// SPDX-License-Identifier: MIT
/* Times and durations. The bridge's sentences contain these, too, so the page uses its clock, its time zone and its form. */

/**
 * @typedef {{offset_s: number, earlier_offset_s: number, changes: {at: number, offset_s: number}[]}} Zone
 */

const DAY = 86400;

/** @type {{now: number, zone: Zone}} */
const clock = {now: Date.now() / 1000, zone: {offset_s: 0, earlier_offset_s: 0, changes: []}};

/**
 * @param {number} at in seconds since 1970
 * @returns {number} with the offset that the zone has then
 */
function localTime(at) {
  return at + (clock.zone.changes.findLast(change => change.at <= at)?.offset_s ?? clock.zone.earlier_offset_s);
}

/**
 * @param {number} days after today
 * @returns {number}
 */
function startOfDay(days) { // eslint-disable-line no-unused-vars -- status.js calls it
  return (Math.floor(localTime(clock.now) / DAY) + days) * DAY - clock.zone.offset_s;
}

/**
 * As text_day_and_time().
 * @param {number} at in seconds since 1970
 * @returns {string}
 */
function when(at) { // eslint-disable-line no-unused-vars -- all views call it
  const text = new Date(localTime(at) * 1000).toJSON() ?? "?";
  const day = {"-1": "yesterday ", 0: "", 1: "tomorrow "}[Math.floor(localTime(at) / DAY) - Math.floor(localTime(clock.now) / DAY)];
  return (day ?? `${text.slice(0, 10)} `) + text.slice(11, 16);
}

/**
 * As text_duration_seconds().
 * @param {number} seconds
 * @returns {string}
 */
function duration(seconds) { // eslint-disable-line no-unused-vars -- all views call it
  const both = (size, unit, smallSize, smallUnit) => {
    const rest = Math.floor(seconds % size / smallSize);
    return `${Math.floor(seconds / size)}${unit}${rest > 0 ? ` ${rest}${smallUnit}` : ""}`;
  };
  if (seconds >= DAY) return both(DAY, "d", 3600, "h");
  if (seconds >= 3600) return both(3600, "h", 60, "m");
  if (seconds >= 600) return `${Math.floor(seconds / 60)}m`;
  return seconds >= 60 ? both(60, "m", 1, "s") : `${Math.floor(seconds)}s`;
}
