// Polls status.json and draws it. Data only ever becomes text nodes; the CSP forbids parsing strings as HTML.

/**
 * The document that document.rs builds.
 * @typedef {{health: string, word: string, cause: ?string}} Verdict
 * @typedef {{age_ms: number, duration_ms: number, number: number, result: string, cause: ?string}} Tick
 * @typedef {{name: string, health: string, state: ?string, budget: ?number, verdicts: (?Verdict)[], ticks: ?Tick[]}} Subject
 * @typedef {{kind: string, severity: string, subject: ?string, text: string, since: ?string, error: ?string, repair: ?string,
 *   next_step: ?string, changes: ?{what: string, way_back: string}}} Problem
 * @typedef {{at: string, subject: string, action: string, fault_class: string, outcome: string, episode: string,
 *   voters: string[], runbook: ?{text: string, details: string[]}}} Repair
 * @typedef {{start_ms: number, down_ms: number, count: number, cause: ?string, paged: boolean}} Outage
 * @typedef {{name: string, state: string, periods: {state: string, start_ms: number, end_ms: number}[], outages: Outage[],
 *   repairs: {at_ms: number, result: string, text: string}[]}} Bar
 * @typedef {{title: string, lines: string[]}} Diagnosis
 * @typedef {{post: number, state: string, staffed: boolean, persona: ?string, model_line: ?string, why: string}} Post
 * @typedef {{node: string, health: string, k3s: ?{health: string}, stale: boolean, mode: ?string, note: ?string}} FleetNode
 * @typedef {{by: string, reason: string}} Switch
 * @typedef {{problem?: string, total?: number, healthy?: number, view?: {cluster: string, nodes: FleetNode[], hold: ?Switch,
 *   breaker: ?Switch, slots: {slot: string, node: ?string, since: ?string}[], notes: string[]}}} Fleet
 * @typedef {{node: string, agent: string, version: string, at_ms: number, status: string, bars: ?Bar[],
 *   mode: string, vendors: number, vendors_live: number, threshold: number, spare_votes: number, notes: string[],
 *   starting: boolean, problems: Problem[], personas: number, personas_ok: number, personas_down: number,
 *   agents: {name: string, vendor: string, votes: boolean}[], subjects: Subject[], repairs: ?Repair[],
 *   posts: ?{summary: string, rows: Post[]}, fleet: ?Fleet, diagnoses?: Diagnosis[]}} Status
 * @typedef {Node | string | null | undefined | false} Child
 */

const POLL_MS = 1000;
/** Data counts as stale at this age. It leaves room for an agent that waits for a hung warden. */
const STALE_MS = 8000;
const MAX_EVENTS = 12;
/** The timeline's possible lengths, in minutes. */
const WINDOWS = [1, 2, 5, 10, 30, 60, 180, 360, 720, 1440];

/** How a bar's present state is shown: its style and its word. @type {Record<string, [string, string]>} */
const BAR_STATES = { up: ["ok", "up"], down: ["down", "down"], off: ["stopped", "held or stopped"] };

/** @type {Status | undefined} */
let latest;
/** When `latest` was requested, on the browser's wall clock, which keeps running while a laptop sleeps. */
let requestedAt = 0;
let failures = 0;
let lastFailure = "";

/** @param {string} id */
const byId = (id) => /** @type {HTMLElement} */ (document.getElementById(id));
/** @param {Child[]} children */
const present = (children) => /** @type {(Node | string)[]} */ (children.filter(Boolean));

/** @param {string} selector A tag and its classes, such as `span.muted`. @param {Child[]} children */
function el(selector, ...children) {
  const [tag = "", ...classes] = selector.split(".");
  const element = document.createElement(tag);
  element.className = classes.join(" ");
  element.append(...present(children));
  return element;
}

/** Replaces an element's content only if it differs, so that selected text stays selected.
 * @param {string} id @param {Child[]} children */
function fill(id, ...children) {
  const target = byId(id);
  const next = /** @type {HTMLElement} */ (target.cloneNode());
  next.append(...present(children));
  if (!next.isEqualNode(target)) target.replaceChildren(...next.childNodes);
}

/** @param {string} id @param {unknown} visible */
const showSection = (id, visible) => byId(id).closest("section")?.toggleAttribute("hidden", !visible);
/** @param {string} health @param {string} word */
const state = (health, word = health) => el(`span.state.${health}`, word);
/** Sets `quoted` commands as code. @param {string} text */
const prose = (text) => text.split("`").map((part, index) => (index % 2 ? el("code", part) : part));
/** @param {number} ms */
function span(ms) {
  if (ms < 1e3) return `${Math.round(ms)} ms`;
  if (ms < 12e4) return `${Math.round(ms / 1e3)} s`;
  if (ms < 72e5) return `${Math.round(ms / 6e4)} min`;
  return ms < 72 * 36e5 ? `${Math.round(ms / 36e5)} h` : `${Math.round(ms / 864e5)} days`;
}

/** @param {number} count @param {string} noun */
const counted = (count, noun) => `${count} ${noun}${count === 1 ? "" : "s"}`;
/** @param {number} ms */
const localTime = (ms) => new Date(ms).toLocaleString([], { dateStyle: "medium", timeStyle: "medium", hourCycle: "h23" });

/** On a narrow screen each row becomes a card, and its cells show their labels.
 * @param {string} id @param {string[]} labels @param {Child[][]} rows @param {Child[]} heads */
function fillTable(id, labels, rows, heads = labels) {
  /** @param {Child} content @param {number} index */
  const cell = (content, index) => {
    const element = el(index ? "td" : "th", content || "–");
    element.dataset.label = labels[index];
    return element;
  };
  const body = rows.map((row) => el("tr", ...row.map(cell)));
  fill(id, rows.length > 0 && el("thead", el("tr", ...heads.map((head) => el("th", head)))), el("tbody", ...body));
}

/** @param {Status} status @returns {[string, string, string]} The tone, the title and its explanation. */
function summarise({ status, starting, problems, personas, personas_down, vendors, vendors_live, threshold }) {
  if (status === "unverified") {
    return ["error", "Warden unreachable: nothing is repaired", problems[0]?.next_step ?? ""];
  }
  const more = problems.length > 1 ? ` (and ${problems.length - 1} more)` : "";
  const worst = `${problems[0]?.text ?? ""}${more}`;
  if (starting) return ["starting", "Starting", worst];
  if (status === "healthy") return ["healthy", "Healthy", "Every subject is working, and every agent can vote."];
  if (status === "lost") {
    return ["lost", "Quorum lost: nothing can be repaired", `${vendors_live} of ${vendors} vendors can vote, and ${threshold} must agree.`];
  }
  if (personas > 0 && personas_down === personas) return ["error", "No persona is working", worst];
  return [problems[0]?.severity ?? "warning", "Degraded", worst];
}

/** Runs on a timer as well, because staleness must show when no answer arrives. */
function drawSummary() {
  const age = Math.abs(Date.now() - requestedAt);
  const fresh = latest && age < STALE_MS && failures < 2 ? latest : undefined;
  if (!latest && !failures) return;
  const status = fresh?.status ?? "stale";
  const since = latest ? `What you see below is from ${localTime(requestedAt)}. ` : "";
  const cause = failures ? `The agent does not answer (${lastFailure}).` : "The agent has not answered since.";
  const [tone, title, text] = fresh ? summarise(fresh) : ["stale", "No current data", `${since}${cause} Retrying.`];
  document.body.dataset.status = status;
  document.title = `${title} · ${latest?.node ?? "zeta-bft"}`;
  byId("summary").className = `state ${tone}`;
  fill("summary", el("strong", title), el("p", ...(status === "unverified" ? prose(text) : [text])));
  if (!latest) return;
  const whose = latest.status === "unverified" ? `The unverified view of ${latest.agent}'s agent` : `The warden's view, served by ${latest.agent}'s agent`;
  fill("source", `${whose} · ${fresh ? "live" : `${span(age)} old`}`);
}

/** @param {Status} status */
function drawProblems({ problems }) {
  /** @param {string} label @param {Child[]} content */
  const line = (label, ...content) => el("p", el("b", label), ...content);
  fill("problems", ...problems.map((p) => el(`article.state.${p.severity}`,
    el("h3", ...prose(p.text)),
    p.since && line("Since", localTime(Date.parse(p.since))),
    p.error && line("Error", el("samp", p.error)),
    p.changes && line("Changed", ...prose(p.changes.what)),
    p.changes && line("Way back", ...prose(p.changes.way_back)),
    p.repair && line("Repair", ...prose(p.repair)),
    p.next_step && line("Next step", ...prose(p.next_step)))));
  showSection("problems", problems.length);
}

/** A model's words stay plain text, and are never set as a command to copy. @param {Status} status */
function drawDiagnoses({ diagnoses = [] }) {
  fill("diagnoses", ...diagnoses.map((d) => el("article.notice", el("h3", d.title), ...d.lines.map((line) => el("p", line)))));
  showSection("diagnoses", diagnoses.length);
}

/** @param {Status} status */
function drawSubjects({ subjects, agents, notes }) {
  const heads = agents.map((a) => el("span", a.name, a.votes ? el("small.vendor", a.vendor) : el("small", state("down", "no vote"))));
  /** The last verdict of an agent without a vote may be old. @param {?Verdict} verdict @param {number} index */
  const cell = (verdict, index) => verdict && (agents[index]?.votes
    ? Object.assign(state(verdict.health, verdict.word), { title: verdict.cause ?? "" })
    : el("span.muted", `(${verdict.word})`));
  /** @template T @param {T[]} ofAgents */
  const columns = (ofAgents) => ["Subject", "Health", ...ofAgents, "Repair", "Budget"];
  /** @param {Subject} subject */
  const rank = ({ health }) => Number(health === "failing" || health === "blocked");
  const failingFirst = [...subjects].sort((a, b) => rank(b) - rank(a));
  fillTable("subjects", columns(agents.map((a) => (a.votes ? a.name : `${a.name} (no vote)`))),
    failingFirst.map((s) => [s.name, el("span.health", state(s.health)), ...s.verdicts.map(cell), s.state, s.budget?.toString()]),
    columns(heads));
  fill("notes", ...notes.map((note) => el("li", note)));
}

/** @param {Status} status */
function drawPosts({ posts }) {
  showSection("posts", posts);
  fill("posts-summary", posts?.summary);
  fillTable("posts", ["Post", "State", "Persona", "Model line", "Why"],
    (posts?.rows ?? []).map((p) => [`${p.post}`, state(p.staffed ? "ok" : p.state === "down" ? "down" : "unstaffed", p.state), p.persona, p.model_line, p.why]));
}

/** @param {Status} status */
function drawFleet({ fleet }) {
  showSection("fleet", fleet);
  const { view, problem, total = 0, healthy } = fleet ?? {};
  fill("fleet-summary", view ? `${view.cluster}: ${healthy} of ${total} nodes healthy` : state("unknown", "no data"));
  fillTable("fleet", ["Node", "Health", "k3s", "Mode", "Note"],
    (view?.nodes ?? []).map((n) => [n.node, state(n.health), n.k3s && !n.stale && n.health !== "unverified" && state(n.k3s.health), n.mode, n.note]));
  const notes = !view ? [problem] : [
    view.hold && `On hold, set on ${view.hold.by}: ${view.hold.reason}`,
    view.breaker && `The circuit breaker has tripped: ${view.breaker.reason}`,
    ...view.slots.map((slot) => `Slot ${slot.slot} is held by ${slot.node ?? "an unknown node"} since ${slot.since ?? "an unknown time"}`),
    ...view.notes,
    total > view.nodes.length && `Only ${view.nodes.length} nodes are listed, those with problems first. See zeta-bft fleet.`,
  ];
  fill("fleet-notes", ...notes.map((note) => note && el("li", note)));
}

/** @param {number} length */
const axis = (length) => el("div.axis", el("span", `${span(length)} ago`), el("span", `${span(length / 2)} ago`), el("span", "now"));

/** One subject's state, totals and bar, for the `length` ms before `now`. @param {Bar} bar @param {number} now @param {number} length */
function barRow(bar, now, length) {
  const from = now - length;
  /** Rounded, so that the bar is seldom replaced under a tooltip. @param {number} ms */
  const percent = (ms) => `${(100 * ms / length).toFixed(1)}%`;
  const periods = bar.periods.map((p) => ({ ...p, start_ms: Math.max(p.start_ms, from), end_ms: Math.min(p.end_ms, now) }))
    .filter((p) => p.start_ms < p.end_ms);
  const repairs = bar.repairs.filter((r) => r.at_ms >= from && r.at_ms <= now);

  const blocks = periods.map(({ state, start_ms, end_ms }) => {
    const block = Object.assign(el(`i.period.${state}`), { title: `${BAR_STATES[state]?.[1]} from ${localTime(start_ms)}` });
    block.style.right = `min(${percent(now - end_ms)}, 100% - 3px)`;
    block.style.width = percent(end_ms - start_ms);
    return block;
  });
  const marks = repairs.map(({ at_ms, result, text }) => {
    const mark = Object.assign(el(`i.repair.${result}`), { title: `${localTime(at_ms)}: ${text}` });
    mark.style.right = `clamp(0px, ${percent(now - at_ms)} - .4rem, 100% - .8rem)`;
    return mark;
  });

  /** @param {string} wanted */
  const total = (wanted) => periods.reduce((sum, p) => sum + (p.state === wanted ? p.end_ms - p.start_ms : 0), 0);
  const unrecorded = length - total("up") - total("down") - total("off");
  const totals = [
    total("down") ? `${span(total("down"))} down` : total("up") && `${span(total("up"))} up`,
    repairs.length && counted(repairs.length, "repair"),
    total("off") && `${span(total("off"))} held or stopped`,
    unrecorded >= 1e3 && `${span(unrecorded)} not recorded`,
  ];

  const [style, word] = BAR_STATES[bar.state] ?? ["unknown", "not known"];
  const track = el("div.track.unseen", ...blocks, ...marks);
  track.ariaHidden = "true";
  return el("div.bar", el("b", bar.name), state(style, word), el("span.muted", totals.filter(Boolean).join(" · ")), track);
}

/** @param {Status} status */
function drawBars({ bars, at_ms }) {
  if (!bars) return fill("bars", el("p.muted", "The warden has published no record. As root, run ", el("code", "zeta-bft history --outages --offline"), "."));
  const isNew = bars.every((bar) => bar.periods.every((period) => at_ms - period.start_ms < 36e5));
  if (!latest && isNew) /** @type {HTMLInputElement} */ (byId("range").querySelector("input")).checked = true;

  const length = Number(/** @type {HTMLInputElement} */ (byId("range").querySelector(":checked")).value) * 36e5;
  const failingFirst = [...bars].sort((a, b) => Number(b.state === "down") - Number(a.state === "down"));
  fill("bars", ...failingFirst.map((bar) => barRow(bar, at_ms, length)), axis(length));
}

/** @param {string} name @param {Outage} outage */
const describeOutage = (name, { down_ms, count, cause, paged }) =>
  `${name} down for ${span(down_ms)}${count > 1 ? ` in ${count} outages` : ""}${cause ? `: ${cause}` : ""}${paged ? " (paged)" : ""}`;

/** @param {Repair} r */
const describeRepair = (r) => r.runbook?.text
  ?? `${r.action} of ${r.subject} after ${r.fault_class}: ${r.outcome} (episode ${r.episode}, votes of ${r.voters.join(", ")})`;

/** The ages between which ticks may be missing: before the first one, and where their numbers skip.
 * @param {Tick[]} ticks @param {number} length */
const gaps = (ticks, length) => ticks.flatMap((tick, index) => {
  const before = ticks[index - 1];
  return before && tick.number > before.number + 1 ? [{ from: before.age_ms - before.duration_ms, to: tick.age_ms }] : [];
}).concat({ from: length, to: Math.min(length, ticks[0]?.age_ms ?? 0) });

/** @param {Status} status */
function drawLanes({ subjects }) {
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
  fill("lanes", ...lanes, axis(length));
}

/** Outages, repairs, and each run of ticks with the same result, newest first. @param {Status} status */
function drawEvents({ subjects, bars, repairs, at_ms }) {
  const events = (repairs ?? []).map((r) => ({ at: Date.parse(r.at), text: `◆ ${describeRepair(r)}`, details: r.runbook?.details ?? [] }));
  for (const { name, outages } of bars ?? []) {
    events.push(...outages.map((outage) => ({ at: outage.start_ms, text: `✕ ${describeOutage(name, outage)}`, details: [] })));
  }
  for (const { name, ticks } of subjects) {
    const finished = (ticks ?? []).filter((tick) => tick.result !== "running");
    let first = 0;
    finished.forEach(({ cause, age_ms }, index) => {
      if (finished[index + 1]?.cause === cause) return;
      const count = index === first ? "1 tick" : `${index + 1 - first} ticks in ${span((finished[first]?.age_ms ?? 0) - age_ms)}`;
      events.push({ at: at_ms - age_ms, text: `${name}: ${count} ${cause ? `failed (${cause})` : "succeeded"}`, details: [] });
      first = index + 1;
    });
  }
  events.sort((a, b) => b.at - a.at);
  fill("events", !repairs && el("li", "Repairs are not shown: the warden did not list them."),
    ...events.slice(0, MAX_EVENTS).map((event) => el("li", el("time", localTime(event.at)),
      el("span", event.text, ...event.details.map((line) => el("samp", line))))));
}

/** @param {Status} status */
function draw(status) {
  const { personas, personas_ok, vendors_live, vendors, threshold, spare_votes, mode } = status;
  const figures = [["Personas ok", `${personas_ok} of ${personas}`], [`Vendors (${threshold} must agree)`, `${vendors_live} of ${vendors} live`],
    [spare_votes < 0 ? "Votes missing" : "Votes to spare", `${Math.abs(spare_votes)}`], ["Mode", mode === "act" ? mode : `${mode} only`]];
  fill("figures", ...figures.map(([name, value]) => el("div", el("dt", name), el("dd", value))));
  // Without the warden, no vote counts.
  byId("figures").hidden = status.status === "unverified";
  fill("node", `on ${status.node}`);
  fill("footer", `zeta-bft ${status.version} · read-only · times are in your time zone`);
  for (const part of [drawProblems, drawDiagnoses, drawBars, drawSubjects, drawPosts, drawFleet, drawLanes, drawEvents]) part(status);
  byId("data").hidden = false;
}

async function poll() {
  const startedAt = Date.now();
  try {
    const response = await fetch("status.json", { signal: AbortSignal.timeout(STALE_MS) });
    if (!response.ok) throw new Error(`HTTP ${response.status}`);
    const status = /** @type {Status} */ (await response.json());
    draw(status);
    [latest, requestedAt, failures] = [status, startedAt, 0];
  } catch (error) {
    failures += 1;
    lastFailure = error instanceof Error ? error.message : "unknown error";
  }
  drawSummary();
  setTimeout(poll, POLL_MS);
}

byId("range").addEventListener("change", () => latest && drawBars(latest));
setInterval(drawSummary, POLL_MS);
document.addEventListener("visibilitychange", drawSummary);
void poll();
