// Draws the visible part of the timeline on the canvas.

import { FIELD, PATH, SUM, countBelow, formatTime, isDetailed } from "./data.js";

/** @typedef {import("./data.js").Run} DrawnRun @typedef {import("./data.js").Track} DrawnTrack */

/** Sizes in CSS pixels. */
export const LABELS = 190;
const AXIS = 26;
const HEADING = 24;
const MARGIN = 14;
/** More arrows than this would hide the lanes. */
const ARROWS_MAX = 300;

export class Picture {
  /** @param {HTMLCanvasElement} canvas @param {DrawnRun} run @param {DrawnTrack[]} tracks */
  constructor(canvas, run, tracks) {
    this.canvas = canvas;
    this.context = /** @type {CanvasRenderingContext2D} */ (canvas.getContext("2d"));
    this.run = run;
    this.tracks = tracks;
    /** The visible times. */
    this.from = 0;
    this.to = run.end;
    this.filter = -1;
    this.showsArrows = true;
    /** @type {?{track: number, from: number, to: number}} */
    this.selection = null;
    this.width = this.height = this.scroll = this.laneHeight = 0;
    /** The top of each lane and of each group's heading, before scrolling. @type {number[]} */
    this.tops = [];
    /** @type {{name: string, top: number}[]} */
    this.headings = [];
    /** @type {Record<string, string>} */
    this.colours = {};
  }

  /** Fits the lanes to the canvas. @param {number} width @param {number} height @returns {number} their height */
  resize(width, height) {
    [this.width, this.height] = [width, height];
    [this.canvas.width, this.canvas.height] = [width * devicePixelRatio, height * devicePixelRatio];
    [this.canvas.style.width, this.canvas.style.height] = [`${width}px`, `${height}px`];
    const order = this.tracks.map((track, index) => ({ group: track.encoded.group, index }));
    order.sort((one, other) => one.group - other.group);
    const room = height - AXIS - new Set(order.map((lane) => lane.group)).size * HEADING;
    this.laneHeight = Math.min(Math.max(Math.floor(room / order.length), 24), 64);
    this.headings = [];
    let top = AXIS;
    order.forEach(({ group, index }, position) => {
      if (group !== order[position - 1]?.group) {
        this.headings.push({ name: this.run.groups[group], top });
        top += HEADING;
      }
      this.tops[index] = top;
      top += this.laneHeight;
    });
    return top;
  }

  /** Nanoseconds for each pixel. @returns {number} */
  scale() {
    return (this.to - this.from) / Math.max(this.width - LABELS - MARGIN, 1);
  }

  /** @param {number} time @returns {number} */
  xOf(time) {
    return LABELS + (time - this.from) / this.scale();
  }

  /** @param {number} x @returns {number} */
  timeAt(x) {
    return this.from + (x - LABELS) * this.scale();
  }

  /** The middle of a lane. @param {number} track @returns {number} */
  yOf(track) {
    return this.tops[track] - this.scroll + this.laneHeight / 2 - 2;
  }

  /** Half the height of a lane's bar. @returns {number} */
  half() {
    return Math.round(this.laneHeight * 0.27);
  }

  /** The track at `y`, or -1. @param {number} y @returns {number} */
  trackAt(y) {
    return y < AXIS ? -1 : this.tops.findIndex((top) => y + this.scroll >= top && y + this.scroll < top + this.laneHeight);
  }

  /** Draws everything. @returns {boolean} whether some arrows were left out */
  draw() {
    const [context, style] = [this.context, getComputedStyle(this.canvas)];
    for (const name of "page line text faint running waiting call dimmed critical arrow alarm race label".split(" ")) {
      this.colours[name] = style.getPropertyValue(`--${name}`);
    }
    context.setTransform(devicePixelRatio, 0, 0, devicePixelRatio, 0, 0);
    context.clearRect(0, 0, this.width, this.height);
    context.textBaseline = "middle";
    const visible = [...this.tracks.keys()].filter((it) => Math.abs(this.yOf(it) - this.height / 2) < this.height / 2 + 40);
    this.drawAxis();
    this.clipped(0, () => this.drawNames(visible));
    let isCrowded = false;
    this.clipped(LABELS - 8, () => {
      visible.forEach((track) => this.drawLane(track));
      visible.forEach((track) => this.drawEvents(track));
      isCrowded = this.showsArrows && !this.drawArrows();
      this.drawMarks();
      this.drawSelection();
    });
    return isCrowded;
  }

  /** Draws below the axis and to the right of `left`. @param {number} left @param {() => void} draw */
  clipped(left, draw) {
    this.context.save();
    this.context.beginPath();
    this.context.rect(left, AXIS, this.width, this.height);
    this.context.clip();
    draw();
    this.context.restore();
  }

  /** Writes as much of `text` as fits. @param {string} text @param {number} x @param {number} y @param {number} room */
  label(text, x, y, room) {
    const width = this.context.measureText(text).width;
    const shown = width <= room ? text : `${text.slice(0, Math.max(Math.floor((text.length * room) / width) - 2, 0))}…`;
    if (shown.length > 3 || shown === text) this.context.fillText(shown, x, y);
  }

  drawAxis() {
    const context = this.context;
    const least = Math.max(this.scale() * 120, 1);
    const decade = 10 ** Math.floor(Math.log10(least));
    const step = decade * ([1, 2, 5].find((factor) => factor * decade >= least) ?? 10);
    context.font = "12px system-ui, sans-serif";
    for (let time = Math.ceil(this.from / step) * step; time <= this.to; time += step) {
      const x = Math.round(this.xOf(time));
      context.fillStyle = this.colours.line;
      context.fillRect(x, 6, 1, this.height);
      context.fillStyle = this.colours.faint;
      context.fillText(time === 0 ? "0" : formatTime(time, step), x + 5, AXIS / 2);
    }
  }

  /** @param {number[]} visible */
  drawNames(visible) {
    const context = this.context;
    context.fillStyle = this.colours.text;
    context.font = "600 13px system-ui, sans-serif";
    for (const { name, top } of this.headings) this.label(name, 16, top - this.scroll + HEADING / 2, this.width / 2);
    context.font = "13px system-ui, sans-serif";
    for (const track of visible) this.label(this.tracks[track].name, 28, this.yOf(track), LABELS - 38);
  }

  /** Stacks in each column of pixels the share of each state. @param {number} index */
  drawLane(index) {
    const { detailed, binned } = this.tracks[index].profiles(this.filter);
    const [context, scale, half, middle] = [this.context, this.scale(), this.half(), Math.round(this.yOf(index))];
    const [before, after] = [new Float64Array(5), new Float64Array(5)];
    const order = /** @type {const} */ (["running", "call", "waiting", "dimmed"]);
    let [left, heights] = [LABELS, [0, 0, 0, 0, 0]];
    for (let x = LABELS, right = this.width - MARGIN; x <= right; x++) {
      const time = this.timeAt(x);
      const profile = isDetailed(this.run, time) && isDetailed(this.run, time + scale) ? detailed : binned;
      profile.read(time, before);
      profile.read(time + scale, after);
      let total = 0;
      const next = order.map((name) => Math.round((2 * half * (total += after[SUM[name]] - before[SUM[name]])) / scale));
      next.push(Math.ceil((4 * (after[SUM.critical] - before[SUM.critical])) / scale - 0.02));
      if (x < right && next.every((height, at) => height === heights[at])) continue;
      order.forEach((name, at) => {
        context.fillStyle = this.colours[name];
        context.fillRect(left, middle + half - heights[at], x - left, heights[at] - (heights[at - 1] ?? 0));
      });
      context.fillStyle = this.colours.critical;
      context.fillRect(left, middle + half + 1, x - left, heights[4]);
      [left, heights] = [x, next];
    }
  }

  /** Marks single events and names wide slices, where there is room. @param {number} index */
  drawEvents(index) {
    const [context, track, y, half] = [this.context, this.tracks[index], this.yOf(index), this.half()];
    const [first, last] = [countBelow(track.ends, this.from), Math.min(countBelow(track.ends, this.to) + 1, track.count)];
    const [hasTicks, least] = [last - first < this.width / 6, 44 * this.scale()];
    context.font = "12px system-ui, sans-serif";
    context.fillStyle = this.colours.label;
    for (let event = first; event < last; event++) {
      const [object, end] = [track.get(event, FIELD.object), track.ends[event]];
      if ((this.filter >= 0 && object !== this.filter) || !isDetailed(this.run, Math.min(end, this.to))) continue;
      if (hasTicks && end <= this.run.length) context.fillRect(Math.round(this.xOf(end)) - 1, y - half - 2, 1, 6);
      const start = Math.max(end - track.get(event, FIELD.waiting) - track.get(event, FIELD.call), this.from);
      const length = Math.min(end, this.to) - start;
      // A wait that never ends starts with the mark of its deadlock.
      const indent = end > this.run.length ? 14 : 6;
      if (length > least) this.label(track.describe(event), this.xOf(start) + indent, y + 1, length / this.scale() - indent - 4);
    }
  }

  /** Draws the visible arrows, or else those of the critical path. @returns {boolean} whether it drew all */
  drawArrows() {
    /** @type {[number, number][][]} */
    const [ordinary, critical] = [[], []];
    this.tracks.forEach((track, index) => {
      const last = Math.min(countBelow(track.ends, this.to) + ARROWS_MAX, track.count);
      for (let event = countBelow(track.ends, this.from); event < last; event++) {
        const isChosen = this.filter < 0 || track.get(event, FIELD.object) === this.filter;
        const list = track.get(event, FIELD.path) === PATH.fromCause ? critical : ordinary;
        const isVisible = track.ends[event] - track.get(event, FIELD.ago) <= this.to && isDetailed(this.run, track.ends[event]);
        if (isChosen && isVisible && this.tracks[track.get(event, FIELD.cause)] && list.length <= ARROWS_MAX) {
          list.push([index, event]);
        }
      }
    });
    const hasAll = ordinary.length + critical.length <= ARROWS_MAX;
    for (const list of [hasAll ? ordinary : [], critical.length <= ARROWS_MAX ? critical : []]) {
      for (const [index, event] of list) {
        const [track, colour] = [this.tracks[index], list === critical ? "critical" : "arrow"];
        const start = { time: track.ends[event] - track.get(event, FIELD.ago), track: track.get(event, FIELD.cause) };
        this.context.globalAlpha = list === critical ? 1 : 0.55;
        this.arrow(start, { time: track.ends[event], track: index }, colour, list === critical ? 1.6 : 1);
      }
    }
    this.context.globalAlpha = 1;
    return hasAll;
  }

  /**
   * @param {{time: number, track: number}} start
   * @param {{time: number, track: number}} end
   * @param {string} colour
   * @param {number} thickness
   */
  arrow(start, end, colour, thickness) {
    const context = this.context;
    const edge = Math.sign(this.yOf(end.track) - this.yOf(start.track)) * this.half();
    const [x0, y0] = [this.xOf(start.time), this.yOf(start.track) + edge];
    const [x1, y1] = [this.xOf(end.time), this.yOf(end.track) - edge];
    const [angle, size] = [Math.atan2(y1 - y0, x1 - x0), 4 + 2 * thickness];
    context.strokeStyle = context.fillStyle = this.colours[colour];
    context.lineWidth = thickness;
    context.beginPath();
    context.moveTo(x0, y0);
    context.lineTo(x1, y1);
    context.stroke();
    context.beginPath();
    context.moveTo(x1, y1);
    for (const side of [-0.45, 0.45]) context.lineTo(x1 - size * Math.cos(angle + side), y1 - size * Math.sin(angle + side));
    context.fill();
  }

  drawMarks() {
    const context = this.context;
    const marks = this.run.marks.filter((mark) => this.tracks[mark.track]);
    const waits = marks.filter((mark) => mark.awaited !== null && this.tracks[mark.awaited]);
    waits.forEach((mark, number) => {
      const time = this.run.length + ((this.run.end - this.run.length) * (number + 1.5)) / (waits.length + 1);
      this.arrow({ time, track: mark.track }, { time, track: mark.awaited ?? 0 }, "alarm", 2);
    });
    context.font = "700 12px system-ui, sans-serif";
    context.textAlign = "center";
    for (const mark of marks) {
      const [x, y] = [this.xOf(mark.time), this.yOf(mark.track)];
      context.fillStyle = this.colours[mark.type === "race" ? "race" : "alarm"];
      context.strokeStyle = this.colours.page;
      context.lineWidth = 2;
      context.beginPath();
      context.arc(x, y, 9, 0, 2 * Math.PI);
      context.fill();
      context.stroke();
      context.fillStyle = this.colours.page;
      context.fillText(mark.type[0].toUpperCase(), x, y + 1);
    }
  }

  drawSelection() {
    if (!this.selection) return;
    const { track, from, to } = this.selection;
    const [left, right] = [Math.max(this.xOf(from), 0), Math.min(this.xOf(to), this.width + 9)];
    this.context.strokeStyle = this.colours.text;
    this.context.lineWidth = 2;
    this.context.strokeRect(left - 1, this.yOf(track) - this.half() - 1, right - left + 2, 2 * this.half() + 2);
  }
}
