// Fills the panel below the timeline. The program's text goes into the page only through text nodes.

import { FIELD, PATH, SUM, countBelow, formatTime, isDetailed } from "./data.js";

/**
 * @typedef {import("./data.js").Run} ShownRun
 * @typedef {import("./data.js").Track} ShownTrack
 * @typedef {[string, ...(string | Node)[]]} Row
 * @typedef {{nodes: Node[], from: number, to: number}} Details
 */

/** @param {string} tag @param {...(string | Node)} children @returns {HTMLElement} */
export function element(tag, ...children) {
  const made = document.createElement(tag);
  made.append(...children);
  return made;
}

/** @param {string} heading @param {Row[]} rows @returns {Node[]} */
function listing(heading, rows) {
  const cells = rows.flatMap(([term, ...value]) => [element("dt", term), element("dd", ...value)]);
  return [element("h2", heading), element("dl", ...cells)];
}

/** A place and its source line; nothing if it is unknown. @param {ShownRun} run @param {number} index */
function placeNodes(run, index) {
  const place = run.places[index];
  if (!place) return [];
  const name = element("span", place.text);
  name.title = place.file ?? "";
  return place.source ? [name, " ", element("code", place.source)] : [name];
}

/** @param {ShownTrack} track @param {number} event @returns {(string | Node)[]} */
function eventNodes(track, event) {
  const place = placeNodes(track.run, track.get(event, FIELD.place));
  return [track.describe(event), ...(place.length > 0 ? [" at ", ...place] : [])];
}

/** @param {ShownRun} run @param {import("./data.js").Mark[]} marks @returns {Node[]} */
export function markDetails(run, marks) {
  const heading = { deadlock: "Deadlock", crash: "Crash", switch: "Decisive switch" }[marks[0].type] ?? "Data race";
  const line = (/** @type {import("./data.js").Mark} */ mark) => {
    const place = placeNodes(run, mark.place);
    return element("p", mark.text, ...(place.length > 0 ? [" at ", ...place] : []));
  };
  return [element("h2", heading), ...marks.map(line)];
}

/** @param {ShownTrack} track @param {number} time @returns {?Details} */
function binDetails(track, time) {
  const [run, bin] = [track.run, track.binAt(time)];
  if (bin.length === 0) return null;
  const from = Math.floor(time / run.binWidth) * run.binWidth;
  const shares = `${bin[SUM.running]} % running, ${bin[SUM.waiting]} % waiting, ${bin[SUM.call]} % in calls`;
  /** @type {Row[]} */
  const rows = [
    ["Time", `${formatTime(run.binWidth)} from ${formatTime(from, run.binWidth)} on: ${shares}`],
    ["Longest wait", run.objects[bin[bin.length - 1]]?.name ?? "none"],
    ["Single events", "for those at this time, add ", element("code", `--from ${Math.floor(from / 1000)}us`), " to relive view"],
  ];
  return { nodes: listing(`${track.name}: many events`, rows), from, to: from + run.binWidth };
}

/** The row that names the event which `event` depends on. @param {ShownTrack[]} tracks @param {ShownTrack} track @param {number} event @returns {Row[]} */
function causeRows(tracks, track, event) {
  const other = tracks[track.get(event, FIELD.cause)];
  if (!other) return [];
  const time = track.ends[event] - track.get(event, FIELD.ago);
  const cause = countBelow(other.ends, time + 0.5) - 1;
  const name = other.encoded.group === track.encoded.group ? other.name : `${track.run.groups[other.encoded.group]}, ${other.name}`;
  return [["Follows", name, ...(other.ends[cause] === time ? [": ", ...eventNodes(other, cause)] : [])]];
}

/**
 * What a track does at `time`. A click within `tolerance` of an event selects that.
 * @param {ShownTrack[]} tracks
 * @param {number} index
 * @param {number} time
 * @param {number} tolerance
 * @returns {?Details}
 */
export function detailsAt(tracks, index, time, tolerance) {
  const track = tracks[index];
  if (!isDetailed(track.run, time)) return binDetails(track, time);
  let event = countBelow(track.ends, time);
  if (event > 0 && time - track.ends[event - 1] < Math.min(tolerance, (track.ends[event] ?? Infinity) - time)) event--;
  if (event === track.count) return null;
  const [begin, end] = [track.begin(event), track.ends[event]];
  const [running, waiting, call] = [FIELD.running, FIELD.waiting, FIELD.call].map((field) => track.get(event, field));
  const path = track.get(event, FIELD.path);
  const isWork = time < begin + running && Math.abs(end - time) > tolerance;
  const [from, to] = isWork ? [begin, begin + running] : [end - waiting - call, end];
  const parts = isWork ? [`runs ${formatTime(running)}`] : [waiting && `waits ${formatTime(waiting)}`, call && `takes ${formatTime(call)}`];
  const isCritical = isWork ? path === PATH.whole : path !== 0;
  const when = [`at ${formatTime(from, Math.min(tolerance, from / 100))}`, ...parts, isCritical && "on the critical path"];
  /** @type {Row[]} */
  const rows = [["Time", when.filter(Boolean).join(", ")]];
  if (isWork) {
    if (event > 0) rows.push(["After", ...eventNodes(track, event - 1)]);
    rows.push(["Until", ...eventNodes(track, event)]);
  } else {
    rows.push(["Event", ...eventNodes(track, event)], ...causeRows(tracks, track, event));
  }
  const heading = `${track.run.groups[track.encoded.group]}, ${track.name}: ${isWork ? "running" : track.describe(event)}`;
  return { nodes: listing(heading, rows), from, to };
}
