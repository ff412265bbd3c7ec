// Draws each subject's bar for the chosen range, and lists that range's outages and reboots.

import { byId, code, counted, el, fill, localTime, showSection, span, state } from "./dom.js";

/**
 * The parts of the document that uptime.rs builds.
 * @typedef {{start_ms: number, end: ?{at_ms: number, by: string}, down_ms: number, count: number, cause: ?string, paged: boolean,
 *   repairs: string[], spans_reboot: boolean, command: ?string}} Outage
 * @typedef {{state: string, start_ms: number, end_ms: number}} Period
 * @typedef {{name: string, is_agent: boolean, state: string, health: string, periods: Period[], outages: Outage[],
 *   repairs: {at_ms: number, result: string, text: string}[]}} Bar
 * @typedef {{at_ms: number, is_unclean: boolean, text: string, command: ?string}} Boot
 * @typedef {{bars: ?Bar[], boots: Boot[], at_ms: number}} Uptime
 */

/** @typedef {{from: number, now: number, length: number}} Range */

const HOUR_MS = 36e5;
const DAY_MS = 24 * HOUR_MS;
/** The list has this many rows until the reader asks for all. */
const FIRST_ROWS = 20;
/** How a bar's present state is shown: its style and its word. @type {Record<string, [string, string]>} */
const BAR_STATES = { up: ["ok", "up"], down: ["down", "down"], off: ["stopped", "held or stopped"] };
/** @type {Record<string, string>} */
const ENDINGS = { recovery: "worked again", hold: "held", pause: "paused", stop: "stopped", removal: "removed" };

/** @param {string} selector */
const input = (selector) => /** @type {HTMLInputElement} */ (document.querySelector(selector));
/** A time as a share of the bar. It is rounded, so that elements are seldom replaced. @param {number} ms @param {Range} range */
const percent = (ms, { length }) => `${(100 * ms / length).toFixed(1)}%`;
/** @param {Outage[]} outages @param {Range} range */
const within = (outages, { from }) => outages.filter(({ end }) => !end || end.at_ms >= from);

/** @param {string} name @param {Outage} outage */
const outageTitle = (name, { down_ms, count, cause }) =>
  `${name} down for ${span(down_ms)}${count > 1 ? ` in ${count} outages` : ""}: ${cause ?? "no cause was confirmed"}`;

/** @param {Bar} bar @param {Outage} outage */
function outageDetails(bar, { start_ms, end, paged, spans_reboot, repairs }) {
  const unended = bar.state === "down" ? "still down" : "no end was recorded";
  const ending = end ? `${ENDINGS[end.by] ?? end.by} at ${laterTime(end.at_ms, start_ms)}` : unended;
  return [ending, paged ? "paged" : "not paged", spans_reboot && "spans a reboot, whose gap is not counted", ...repairs].filter(Boolean).join(" · ");
}

/** The time `ms`, without its date if that is the date of `earlier`. @param {number} ms @param {number} earlier */
function laterTime(ms, earlier) {
  const isSameDay = new Date(ms).toDateString() === new Date(earlier).toDateString();
  return isSameDay ? new Date(ms).toLocaleTimeString([], { hourCycle: "h23" }) : localTime(ms);
}

/** Round local times: every 10 minutes of an hour, every 4 hours of a day, and every fifth midnight of a month. @param {Range} range */
function axis(range) {
  const isDaily = range.length > DAY_MS;
  const labels = [];
  const time = new Date(range.now);
  time.setHours(24, 0, 0, 0);
  while (time.getTime() > range.from) {
    const share = (time.getTime() - range.from) / range.length;
    // Nearer to an end of the bar, a label would not fit.
    if (share > 0.05 && share < 0.95) {
      const label = el("span", time.toLocaleString([], isDaily ? { month: "short", day: "numeric" } : { timeStyle: "short", hourCycle: "h23" }));
      label.style.left = percent(time.getTime() - range.from, range);
      labels.unshift(label);
    }

    if (isDaily) time.setDate(time.getDate() - 5);
    else if (range.length > HOUR_MS) time.setHours(time.getHours() - 4);
    else time.setTime(time.getTime() - 6e5);
  }
  return Object.assign(el("div.clock", ...labels), { ariaHidden: "true" });
}

/** @param {Period[]} periods @param {number} repairs @param {Range} range */
function totals(periods, repairs, { length }) {
  /** @param {string} name */
  const total = (name) => periods.reduce((sum, p) => sum + (p.state === name ? p.end_ms - p.start_ms : 0), 0);
  const wanted = total("up") + total("down");
  const recorded = wanted + total("off");
  return [
    // Rounded down, so that 100% means no downtime at all.
    wanted && `${Math.floor(1e4 * total("up") / wanted) / 100}% up`,
    total("down") && `${span(total("down"))} down`,
    repairs && counted(repairs, "repair"),
    total("off") && `${span(total("off"))} paused, held or stopped`,
    length - recorded >= 1e3 && `${span(length - recorded)} not recorded`,
  ].filter(Boolean).join(" · ");
}

/** The area of an outage on its bar, and the facts that show while it has the pointer or the focus.
 * @param {Bar} bar @param {Outage} outage @param {Range} range */
function outageTarget(bar, outage, range) {
  const start = Math.max(outage.start_ms, range.from);
  const end = Math.min(outage.end?.at_ms ?? range.now, range.now);
  const title = outageTitle(bar.name, outage);
  const details = `from ${localTime(outage.start_ms)} · ${outageDetails(bar, outage)}`;

  const id = `outage-${bar.name}-${outage.start_ms}`;
  const target = Object.assign(el("i.outage"), { id, tabIndex: 0, role: "img", ariaLabel: `${title}; ${details}` });
  target.style.setProperty("--right", percent(range.now - end, range));
  target.style.setProperty("--width", percent(end - start, range));
  return [target, el("div.facts", el("b", title), el("p", details))];
}

/** One subject's state, totals and bar. @param {Bar} bar @param {Boot[]} boots @param {Range} range */
function barRow(bar, boots, range) {
  const { from, now } = range;
  const periods = bar.periods.map((p) => ({ ...p, start_ms: Math.max(p.start_ms, from), end_ms: Math.min(p.end_ms, now) }))
    .filter((p) => p.start_ms < p.end_ms);
  const repairs = bar.repairs.filter((r) => r.at_ms >= from && r.at_ms <= now);
  const haveRun = repairs.filter((r) => r.result !== "not_run");

  const blocks = periods.map(({ state, start_ms, end_ms }) => {
    const block = el(`i.period.${state}`);
    block.style.right = `min(${percent(now - end_ms, range)}, 100% - 3px)`;
    block.style.width = percent(end_ms - start_ms, range);
    return block;
  });
  /** @param {string} classes @param {number} at @param {string} text */
  const mark = (classes, at, text) => {
    const element = Object.assign(el(`i.${classes}`), { title: `${localTime(at)}: ${text}`, ariaHidden: "true" });
    element.style.right = `clamp(0px, ${percent(now - at, range)} - .4rem, 100% - .8rem)`;
    return element;
  };
  const track = el("div.track.unseen", ...blocks,
    ...boots.map((boot) => mark("boot", boot.at_ms, boot.text)),
    ...repairs.map((repair) => mark(`repair.${repair.result}`, repair.at_ms, repair.text)),
    ...within(bar.outages, range).flatMap((outage) => outageTarget(bar, outage, range)));

  const isPaused = bar.state === "off" && bar.health === "paused";
  const [style, word] = isPaused ? ["paused", "paused"] : BAR_STATES[bar.state] ?? ["unknown", "not known"];
  return el("div.bar", el("b", bar.name), state(style, word), el("span.muted", totals(periods, haveRun.length, range)), track, axis(range));
}

/** Lists the outages and reboots, newest first. @param {Bar[]} bars @param {Boot[]} boots @param {Range} range */
function drawOutages(bars, boots, range) {
  const rows = bars.flatMap((bar) => within(bar.outages, range).map((outage) => (
    { at: outage.start_ms, style: "down", title: outageTitle(bar.name, outage), details: outageDetails(bar, outage), command: outage.command })));
  rows.push(...boots.map(({ at_ms, is_unclean, text, command }) => (
    { at: at_ms, style: is_unclean ? "reboot.warning" : "reboot", title: text, details: "", command })));
  rows.sort((a, b) => b.at - a.at);

  const shown = input("#all-outages input").checked ? rows : rows.slice(0, FIRST_ROWS);
  fill("outages", rows.length === 0 && el("li.muted", "No outage was recorded in this range."),
    ...shown.map(({ at, style, title, details, command }) => el("li", el("time", localTime(at)),
      el(`div.state.${style}`, el("b", title), details && el("p.muted", details), command && code(command)))));
  fill("outage-count", `${rows.length}`);
  byId("all-outages").hidden = rows.length <= FIRST_ROWS;
}

/** A record that is under an hour old would be too short to see on the default range. @param {Uptime} status */
export function chooseFirstRange({ bars, at_ms }) {
  if (bars?.every((bar) => bar.periods.every((period) => at_ms - period.start_ms < HOUR_MS))) input("#range input").checked = true;
}

/** @param {Uptime} status */
export function drawUptime({ bars, boots, at_ms }) {
  showSection("outages", bars);
  if (!bars) return fill("bars", el("p.muted", "The warden has published no record. Run ", code("zeta-bft history --outages --offline"), "."));

  const length = Number(input("#range :checked").value) * HOUR_MS;
  const range = { from: at_ms - length, now: at_ms, length };
  const reboots = boots.filter((boot) => boot.at_ms >= range.from);
  const failingFirst = bars.filter((bar) => !bar.is_agent).sort((a, b) => Number(b.state === "down") - Number(a.state === "down"));
  fill("bars", ...failingFirst.map((bar) => barRow(bar, reboots, range)));
  drawOutages(bars, reboots, range);
}

document.addEventListener("keydown", ({ key, target }) => {
  if (key === "Escape" && target instanceof HTMLElement && target.matches(".outage")) target.blur();
});
