// Lists each persona's recent ticks, and the latest repairs.

import { byId, el, fill, localTime, prose, showSection, span, state, tableParts } from "./dom.js";

/**
 * @typedef {{result: string, cause: ?string, ended_ms: number, duration_ms: number, tool_calls: ?number, tokens: ?number,
 *   cost_usd: ?number}} Tick
 * @typedef {{persona: string, running_ms: ?number, ticks: Tick[]}} PersonaTicks
 * @typedef {{at: string, subject: string, action: string, fault_class: string, outcome: string, episode: string,
 *   voters: string[], runbook: ?{text: string, details: string[]}}} Repair
 */

const MAX_REPAIRS = 12;
const TICK_COLUMNS = ["Ended", "Result", "Took", "Tool calls", "Tokens", "Cost"];

/** @param {Tick} t */
const tickRow = (t) => [
  t.result === "skipped" ? `from ${localTime(t.ended_ms)}` : localTime(t.ended_ms),
  el("span", state(t.result), t.cause && ` ${t.cause}`),
  t.result !== "skipped" && span(t.duration_ms),
  t.tool_calls?.toString(),
  t.tokens?.toLocaleString(),
  t.cost_usd !== null && `$${t.cost_usd.toFixed(4)}`,
];

/** A table stays open or closed as the reader left it. At first, only the first is open.
 * @param {{personas_ticks: PersonaTicks[]}} status */
export function drawTicks({ personas_ticks }) {
  const drawn = byId("ticks").querySelectorAll("details");
  fill("ticks", ...personas_ticks.map(({ persona, running_ms, ticks }, index) => {
    const summary = el("summary", el("b", `${persona} `), ticks[0] && state(ticks[0].result),
      running_ms !== null && el("span.muted", `a tick has run for ${span(running_ms)}`));
    const details = el("details", summary, el("table", ...tableParts(TICK_COLUMNS, ticks.map(tickRow))),
      el("p.muted", ...prose(`For the answers and older ticks, run \`zeta-bft ticks ${persona}\`.`)));
    details.toggleAttribute("open", drawn[index]?.open ?? index === 0);
    return details;
  }));
  showSection("ticks", personas_ticks.length);
}

/** @param {Repair} r */
const describeRepair = (r) => r.runbook?.text
  ?? `${r.action} of ${r.subject} after ${r.fault_class}: ${r.outcome} (episode ${r.episode}, votes of ${r.voters.join(", ")})`;

/** @param {{repairs: ?Repair[]}} status */
export function drawTimeline({ repairs }) {
  const rows = (repairs ?? []).map((r) => el("li", el("time", localTime(Date.parse(r.at))),
    el("span", describeRepair(r), ...(r.runbook?.details ?? []).map((line) => el("samp", line)))));
  fill("events", !repairs && el("li", "Repairs are not shown: the warden did not list them."), ...rows.slice(0, MAX_REPAIRS),
    rows.length > MAX_REPAIRS && el("li", el("span", ...prose("Older repairs are left out. `zeta-bft history` lists all."))));
  showSection("events", !repairs || rows.length);
}
