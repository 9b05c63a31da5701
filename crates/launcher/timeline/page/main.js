// Starts the page, and connects the controls, the mouse and the keyboard to the picture.

import { FIELD, Track, formatTime } from "./data.js";
import { detailsAt, element, markDetails } from "./details.js";
import { LABELS, Picture } from "./draw.js";

/** The shortest visible range, in nanoseconds. */
const RANGE_MIN = 20;
/** The filter offers this many objects: those with the longest waits. */
const OBJECTS_MAX = 500;
const HINT = "Click a lane for details and the source line. Scroll to zoom, and drag to move.";

/** @param {string} id @returns {HTMLElement} */
const byId = (id) => /** @type {HTMLElement} */ (document.getElementById(id));

/** @type {import("./data.js").Run} */
const run = JSON.parse(byId("data").textContent ?? "");
const tracks = run.tracks.map((encoded) => new Track(run, encoded));
const canvas = /** @type {HTMLCanvasElement} */ (byId("canvas"));
const picture = new Picture(canvas, run, tracks);
const scroller = byId("scroller");

function redraw() {
  picture.scroll = scroller.scrollTop;
  const isCrowded = picture.draw();
  byId("range").textContent = `${isCrowded ? "zoom in for all arrows · " : ""}showing ${formatTime(picture.to - picture.from)}`;
}

/** @param {number} from @param {number} length */
function show(from, length) {
  const shown = Math.min(Math.max(length, RANGE_MIN), run.end);
  picture.from = Math.min(Math.max(from, 0), run.end - shown);
  picture.to = picture.from + shown;
  redraw();
}

/** Multiplies the visible range, and keeps `time` in its place. @param {number} factor @param {number} [time] */
function zoom(factor, time) {
  const { from, to, selection } = picture;
  const selected = selection && selection.to >= from && selection.to <= to ? selection.to : (from + to) / 2;
  const [fixed, length] = [time ?? selected, Math.max((to - from) * factor, RANGE_MIN)];
  show(fixed - ((fixed - from) * length) / (to - from), length);
}

/** @param {number} nanoseconds */
function pan(nanoseconds) {
  show(picture.from + nanoseconds, picture.to - picture.from);
}

/** @param {Node[]} [nodes] */
function showDetails(nodes) {
  const hint = element("p", HINT);
  hint.className = "hint";
  byId("details").replaceChildren(...(nodes ?? [hint]));
}

/** The marks that form one finding with `mark`. @param {import("./data.js").Mark} mark */
function findingOf(mark) {
  return run.marks.filter((other) => other.type === mark.type);
}

/** @param {number} x @param {number} y */
function select(x, y) {
  const [track, time] = [picture.trackAt(y), picture.timeAt(x)];
  const mark = run.marks.find((it) => it.track === track && Math.abs(picture.xOf(it.time) - x) < 10);
  const found = track < 0 || mark || x < LABELS ? null : detailsAt(tracks, track, time, 3 * picture.scale());
  picture.selection = found && { track, from: found.from, to: found.to };
  showDetails(mark ? markDetails(run, mark.type === "race" ? [mark] : findingOf(mark)) : found?.nodes);
  redraw();
}

function fillText() {
  const count = (/** @type {number} */ n, /** @type {string} */ noun) => `${n.toLocaleString("en")} ${noun}${n === 1 ? "" : "s"}`;
  document.title = `${run.title} · relive`;
  byId("title").textContent = byId("title").title = run.title;
  byId("summary").textContent = [formatTime(run.length), count(tracks.length, "track"), count(run.eventCount, "event")].join(" · ");
  const names = { deadlock: "Deadlock", crash: "Crash", switch: "Decisive switch", race: "Data races" };
  for (const [type, name] of Object.entries(names)) {
    const mark = run.marks.find((it) => it.type === type);
    if (!mark) continue;
    const button = element("button", name);
    button.className = type;
    button.onclick = () => {
      scroller.scrollTop = (picture.tops[mark.track] ?? 0) - picture.height / 2;
      showDetails(markDetails(run, findingOf(mark)));
      if (mark.time < picture.from || mark.time > picture.to) pan(mark.time - (picture.from + picture.to) / 2);
    };
    byId("findings").append(button);
  }
  byId("findings").append(...run.partial.map((why) => element("span", `Partial: ${why}`)));
  if (run.window) {
    const [from, to] = run.window;
    const button = element("button", `Single events: ${formatTime(from, (to - from) / 10)} to ${formatTime(to, (to - from) / 10)}`);
    button.title = "The run has too many events for one page. Elsewhere the lanes show sums.";
    button.onclick = () => show(from, to - from);
    byId("zoom-all").after(" ", button);
  }
  const pointer = ["For deeper queries, open the result of ", element("code", run.command), " in Perfetto."];
  byId("footer").append(element("div", `${run.method} `, ...pointer), ...run.notes.map((note) => element("div", `Note: ${note}.`)));
  showDetails(run.marks.length > 0 ? markDetails(run, findingOf(run.marks[0])) : undefined);
}

function fillFilter() {
  const waits = run.objects.map((object, index) => ({ ...object, index, time: 0 }));
  for (const track of tracks) {
    for (let event = 0; event < track.count; event++) {
      const object = waits[track.get(event, FIELD.object)];
      if (object) object.time += track.get(event, FIELD.waiting) + track.get(event, FIELD.call);
    }
  }
  const select = /** @type {HTMLSelectElement} */ (byId("filter"));
  /** @type {Map<string, HTMLOptGroupElement>} */
  const groups = new Map();
  for (const { name, type, index } of waits.sort((one, other) => other.time - one.time).slice(0, OBJECTS_MAX)) {
    const group = groups.get(type) ?? select.appendChild(Object.assign(document.createElement("optgroup"), { label: type }));
    groups.set(type, group);
    group.append(new Option(name, String(index)));
  }
  select.onchange = () => {
    picture.filter = Number(select.value);
    redraw();
  };
}

function listenToPointer() {
  /** @type {?{x: number, y: number, hasMoved: boolean}} */
  let drag = null;
  canvas.onpointerdown = (event) => {
    drag = { x: event.clientX, y: event.clientY, hasMoved: false };
    canvas.setPointerCapture(event.pointerId);
  };
  canvas.onpointermove = (event) => {
    if (!drag || (!drag.hasMoved && Math.hypot(event.clientX - drag.x, event.clientY - drag.y) < 4)) return;
    scroller.scrollTop += drag.y - event.clientY;
    pan((drag.x - event.clientX) * picture.scale());
    drag = { x: event.clientX, y: event.clientY, hasMoved: true };
  };
  canvas.onpointerup = (event) => {
    if (drag && !drag.hasMoved) select(event.offsetX, event.offsetY);
    drag = null;
  };
  canvas.onwheel = (event) => {
    // Over the names, the wheel scrolls through the lanes.
    if (event.offsetX < LABELS) return;
    event.preventDefault();
    const pixels = event.deltaMode === WheelEvent.DOM_DELTA_PIXEL ? 1 : 32;
    if (Math.abs(event.deltaX) > Math.abs(event.deltaY)) pan(event.deltaX * pixels * picture.scale());
    else zoom(2 ** ((event.deltaY * pixels) / 200), picture.timeAt(event.offsetX));
  };
}

function listenToControls() {
  const [arrows, root] = [/** @type {HTMLInputElement} */ (byId("arrows")), document.documentElement];
  const [zoomIn, zoomOut, zoomAll] = [() => zoom(0.5), () => zoom(2), () => show(0, run.end)];
  const step = (/** @type {number} */ part) => () => pan((picture.to - picture.from) * part);
  [byId("zoom-in").onclick, byId("zoom-out").onclick, byId("zoom-all").onclick] = [zoomIn, zoomOut, zoomAll];
  /** @type {Record<string, () => void>} */
  const keys = { "+": zoomIn, "=": zoomIn, "-": zoomOut, 0: zoomAll, ArrowLeft: step(-0.2), ArrowRight: step(0.2) };
  document.onkeydown = (event) => {
    if (!(event.ctrlKey || event.metaKey || event.altKey || event.target instanceof HTMLSelectElement)) keys[event.key]?.();
  };
  arrows.onchange = () => {
    picture.showsArrows = arrows.checked;
    redraw();
  };
  root.dataset.theme = matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light";
  byId("theme").onclick = () => {
    root.dataset.theme = root.dataset.theme === "dark" ? "light" : "dark";
    redraw();
  };
  scroller.onscroll = redraw;
}

function fitPicture() {
  byId("spacer").style.height = `${Math.max(picture.resize(scroller.clientWidth, scroller.clientHeight), scroller.clientHeight)}px`;
  redraw();
}

fillText();
fillFilter();
listenToPointer();
listenToControls();
new ResizeObserver(fitPicture).observe(scroller);
