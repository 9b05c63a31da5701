// Decodes the data that src/page.rs writes, and answers questions about it. All times are in nanoseconds.

/**
 * @typedef {{name: string, takes: boolean, givesUp: boolean}} Kind
 * @typedef {{text: string, file: ?string, line: ?number, source: ?string}} Place
 * @typedef {{type: string, track: number, time: number, text: string, place: number, awaited: ?number}} Mark
 * @typedef {{name: string, group: number, start: number, events: number[], bins: number[]}} EncodedTrack
 * @typedef {{
 *   title: string, command: string, method: string, partial: string[], notes: string[], eventCount: number,
 *   length: number, end: number, window: ?number[], binWidth: number, kinds: Kind[], groups: string[],
 *   objects: {name: string, type: string}[], places: Place[], marks: Mark[], tracks: EncodedTrack[]
 * }} Run
 */

/** The numbers of one event. The first four are durations, in the order in which they pass. */
export const FIELD = { running: 0, idle: 1, waiting: 2, call: 3, kind: 4, object: 5, place: 6, path: 7, cause: 8, ago: 9 };
const FIELDS = 10;
/** The values of `FIELD.path` for an event on the critical path. */
export const PATH = { fromCause: 1, whole: 2 };
/** What a profile sums up. A bin has the first four, and then an object. */
export const SUM = { running: 0, waiting: 1, call: 2, critical: 3, dimmed: 4 };
const SUMS = 5;

/**
 * The number of elements of a sorted array that are less than `value`.
 * @param {Float64Array} sorted
 * @param {number} value
 * @returns {number}
 */
export function countBelow(sorted, value) {
  let [low, high] = [0, sorted.length];
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (sorted[middle] < value) low = middle + 1;
    else high = middle;
  }
  return low;
}

/** Running totals of the time in each state, so that drawing a pixel takes as long at every zoom. */
class Profile {
  /** @param {number} capacity @param {number} start */
  constructor(capacity, start) {
    this.times = new Float64Array(capacity + 1).fill(Infinity);
    this.totals = new Float64Array((capacity + 1) * SUMS);
    this.times[0] = start;
    this.count = 0;
  }

  /** Appends an interval. @param {number} length */
  extend(length) {
    const at = ++this.count;
    this.times[at] = this.times[at - 1] + length;
    this.totals.copyWithin(at * SUMS, (at - 1) * SUMS, at * SUMS);
  }

  /** Counts a part of the last interval. @param {number} sum @param {number} length */
  add(sum, length) {
    this.totals[this.count * SUMS + sum] += length;
  }

  /** Stores the totals up to `time`. @param {number} time @param {Float64Array} into */
  read(time, into) {
    const next = Math.min(Math.max(countBelow(this.times, time), 1), this.count);
    if (next === 0) return void into.fill(0);
    const [start, end] = [this.times[next - 1], this.times[next]];
    const part = Math.min(Math.max((time - start) / (end - start), 0), 1);
    for (let sum = 0; sum < SUMS; sum++) {
      const before = this.totals[(next - 1) * SUMS + sum];
      into[sum] = before + (this.totals[next * SUMS + sum] - before) * part;
    }
  }
}

/** A thread, or a series of tasks. */
export class Track {
  /** @param {Run} run @param {EncodedTrack} encoded */
  constructor(run, encoded) {
    this.run = run;
    this.encoded = encoded;
    this.name = encoded.name;
    this.count = encoded.events.length / FIELDS;
    /** When each event ends. */
    this.ends = new Float64Array(this.count);
    for (let event = 0, time = encoded.start; event < this.count; event++) {
      for (let field = FIELD.running; field <= FIELD.call; field++) time += this.get(event, field);
      this.ends[event] = time;
    }
    /** @type {?{filter: number, detailed: Profile, binned: Profile}} */
    this.cached = null;
  }

  /** @param {number} event @param {number} field @returns {number} */
  get(event, field) {
    return this.encoded.events[event * FIELDS + field];
  }

  /** When the work before an event begins. @param {number} event @returns {number} */
  begin(event) {
    return event === 0 ? this.encoded.start : this.ends[event - 1];
  }

  /** Such as `lock A`. @param {number} event @returns {string} */
  describe(event) {
    const object = this.run.objects[this.get(event, FIELD.object)];
    return `${this.run.kinds[this.get(event, FIELD.kind)].name} ${object?.name ?? ""}`.trim();
  }

  /**
   * The profiles in which everything is dimmed that neither holds nor waits for the object `filter`, unless that is -1.
   * @param {number} filter
   * @returns {{detailed: Profile, binned: Profile}}
   */
  profiles(filter) {
    if (this.cached?.filter !== filter) {
      this.cached = { filter, detailed: this.profileOfEvents(filter), binned: this.profileOfBins(filter) };
    }
    return this.cached;
  }

  /** @param {number} filter @returns {Profile} */
  profileOfEvents(filter) {
    const profile = new Profile(this.count * 4, this.encoded.start);
    const sums = [SUM.running, -1, SUM.waiting, SUM.call];
    let isHeld = false;
    for (let event = 0; event < this.count; event++) {
      const [isChosen, path] = [this.get(event, FIELD.object) === filter, this.get(event, FIELD.path)];
      const criticalFrom = path === PATH.whole ? 0 : path ? this.ends[event] - this.get(event, FIELD.ago) : Infinity;
      for (let field = FIELD.running; field <= FIELD.call; field++) {
        const length = this.get(event, field);
        if (length === 0) continue;
        profile.extend(length);
        const isShown = filter < 0 || isHeld || (isChosen && field !== FIELD.running);
        if (field !== FIELD.idle) profile.add(isShown ? sums[field] : SUM.dimmed, length);
        // The arrow shows the part of a wait that is on the path.
        if (field !== FIELD.idle && profile.times[profile.count - 1] >= criticalFrom) profile.add(SUM.critical, length);
      }
      const kind = this.run.kinds[this.get(event, FIELD.kind)];
      if (isChosen && (kind.takes || kind.givesUp)) isHeld = kind.takes;
    }
    return profile;
  }

  /** @param {number} filter @returns {Profile} */
  profileOfBins(filter) {
    const [bins, width] = [this.encoded.bins, this.run.binWidth];
    const profile = new Profile(bins.length / SUMS, 0);
    for (let at = 0; at < bins.length; at += SUMS) {
      profile.extend(width);
      for (let sum = SUM.running; sum <= SUM.critical; sum++) {
        const isShown = filter < 0 || sum === SUM.critical || (sum !== SUM.running && bins[at + SUMS - 1] === filter);
        profile.add(isShown ? sum : SUM.dimmed, (bins[at + sum] * width) / 100);
      }
    }
    return profile;
  }

  /** The bin at `time`: its percentages, and the object of its longest wait. @param {number} time @returns {number[]} */
  binAt(time) {
    const at = Math.floor(time / this.run.binWidth) * SUMS;
    return this.encoded.bins.slice(at, at + SUMS);
  }
}

/** Whether the page has single events at `time`. @param {Run} run @param {number} time @returns {boolean} */
export function isDetailed(run, time) {
  return !run.window || (time >= run.window[0] && time <= run.window[1]);
}

/**
 * A time with three digits, or with as many as `precision` needs.
 * @param {number} time
 * @param {number} [precision]
 * @returns {string}
 */
export function formatTime(time, precision = time / 100) {
  const power = Math.min(Math.max(Math.floor(Math.log10(Math.max(time, precision, 1)) / 3), 0), 3);
  const size = 1000 ** power;
  const digits = Math.min(Math.max(-Math.floor(Math.log10(Math.max(precision, 1) / size) + 1e-9), 0), 9);
  return `${(time / size).toFixed(digits)} ${["ns", "µs", "ms", "s"][power]}`;
}
