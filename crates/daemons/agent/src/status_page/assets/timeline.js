// Draws each persona's recent ticks, and lists the latest repairs and failed ticks.

import { byId, counted, el, fill, localTime, showSection, span } from "./dom.js";

/**
 * @typedef {{age_ms: number, duration_ms: number, number: number, result: string, cause: ?string}} Tick
 * @typedef {{name: string, ticks: ?Tick[]}} Ticking
 * @typedef {{at: string, subject: string, action: string, fault_class: string, outcome: string, episode: string,
 *   voters: string[], runbook: ?{text: string, details: string[]}}} Repair
 */

const MAX_EVENTS = 12;
/** The timeline's possible lengths, in minutes. */
const WINDOWS = [1, 2, 5, 10, 30, 60, 180, 360, 720, 1440];

/** @param {Repair} r */
const describeRepair = (r) => r.runbook?.text
  ?? `${r.action} of ${r.subject} after ${r.fault_class}: ${r.outcome} (episode ${r.episode}, votes of ${r.voters.join(", ")})`;

/** The ages between which ticks may be missing: before the first one, and where their numbers skip.
 * @param {Tick[]} ticks @param {number} length */
const gaps = (ticks, length) => ticks.flatMap((tick, index) => {
  const before = ticks[index - 1];
  return before && tick.number > before.number + 1 ? [{ from: before.age_ms - before.duration_ms, to: tick.age_ms }] : [];
}).concat({ from: length, to: Math.min(length, ticks[0]?.age_ms ?? 0) });

/** @param {Ticking[]} subjects */
function drawLanes(subjects) {
  const oldest = Math.max(0, ...subjects.map((s) => s.ticks?.[0]?.age_ms ?? 0));
  const length = (WINDOWS.find((minutes) => minutes * 6e4 >= oldest) ?? 1440) * 6e4;
  /** @param {string} classes @param {number} age @param {string} title @param {number} duration */
  const mark = (classes, age, title, duration) => {
    const element = Object.assign(el(`i.${classes}`), { title });
    element.style.left = `min(${100 * (1 - age / length)}%, 100% - 4px)`;
    element.style.width = `${100 * Math.min(duration, age) / length}%`;
    return element;
  };
  const lanes = subjects.flatMap(({ name, ticks }) => {
    return !ticks ? [] : [el("span", name), el("div.lane",
      ...gaps(ticks, length).map(({ from, to }) => mark("unseen", from, "not recorded", from - to)),
      ...ticks.map((t) => mark(`tick.${t.result}`, t.age_ms, `${t.cause ?? t.result}, ${span(t.duration_ms)}`, t.duration_ms)))];
  });
  fill("lanes", ...lanes, el("div.axis", el("span", `${span(length)} ago`), el("span", `${span(length / 2)} ago`), el("span", "now")));
  byId("ticks").hidden = lanes.length === 0;
}

/** Each run of ticks that failed for the same cause. @param {Ticking} subject @param {number} now */
function failedRuns({ name, ticks }, now) {
  const finished = (ticks ?? []).filter((tick) => tick.result !== "running");
  let first = 0;
  return finished.flatMap(({ cause, age_ms }, index) => {
    if (finished[index + 1]?.cause === cause) return [];
    const length = index === first ? "" : ` in ${span((finished[first]?.age_ms ?? 0) - age_ms)}`;
    const text = `${name}: ${counted(index + 1 - first, "tick")}${length} failed (${cause})`;
    first = index + 1;
    return cause ? [{ at: now - age_ms, text, details: [] }] : [];
  });
}

/** @param {{subjects: Ticking[], repairs: ?Repair[], at_ms: number}} status */
export function drawTimeline({ subjects, repairs, at_ms }) {
  drawLanes(subjects);

  const events = (repairs ?? []).map((r) => ({ at: Date.parse(r.at), text: `◆ ${describeRepair(r)}`, details: r.runbook?.details ?? [] }));
  events.push(...subjects.flatMap((subject) => failedRuns(subject, at_ms)));
  events.sort((a, b) => b.at - a.at);
  fill("events", !repairs && el("li", "Repairs are not shown: the warden did not list them."),
    ...events.slice(0, MAX_EVENTS).map((event) => el("li", el("time", localTime(event.at)),
      el("span", event.text, ...event.details.map((line) => el("samp", line))))));
  showSection("events", !repairs || events.length || subjects.some((subject) => subject.ticks));
}
