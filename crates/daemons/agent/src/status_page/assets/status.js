// Polls status.json and draws it. The document says what is wrong; this script decides only whether the data is stale.

import { byId, el, fill, localTime, prose, setCommandPrefix, showSection, span, state, tableParts } from "./dom.js";
import { drawTicks, drawTimeline } from "./timeline.js";
import { chooseFirstRange, drawUptime } from "./uptime.js";

/**
 * @typedef {import("./dom.js").Child} Child
 * @typedef {import("./timeline.js").Repair} Repair
 * @typedef {import("./timeline.js").PersonaTicks} PersonaTicks
 * @typedef {import("./uptime.js").Bar} Bar
 * @typedef {import("./uptime.js").Boot} Boot
 */

/**
 * The document that document.rs builds.
 * @typedef {{health: string, word: string, cause: ?string}} Verdict
 * @typedef {{name: string, health: string, state: ?string, budget: ?number, verdicts: (?Verdict)[]}} Subject
 * @typedef {{severity: string, action: string, tone: string, subject: ?string, text: string, since: ?string, until_ms: ?number,
 *   error: ?string, tried: ?string, repair: ?string, next_step: ?string, changes: ?{what: string, way_back: string}}} Problem
 * @typedef {{title: string, lines: string[]}} Diagnosis
 * @typedef {{post: number, state: string, staffed: boolean, persona: ?string, model_line: ?string, why: string}} Post
 * @typedef {{node: string, health: string, k3s: ?{health: string}, stale: boolean, mode: ?string, note: ?string}} FleetNode
 * @typedef {{by: string, reason: string, until: ?string}} Switch
 * @typedef {{problem?: string, total?: number, healthy?: number, view?: {cluster: string, nodes: FleetNode[], hold: ?Switch,
 *   breaker: ?Switch, slots: {slot: string, node: ?string, since: ?string}[], notes: string[]}}} Fleet
 * @typedef {{label: string, value: string, note: ?string}} Tile
 * @typedef {{tone: string, title: string, text: string}} Headline
 * @typedef {{node: string, agent: string, version: string, at_ms: number, status: string, headline: Headline,
 *   fleet_alert: ?string, asides: string[], figures: Tile[], problems: Problem[], notes: string[],
 *   agents: {name: string, vendor: string, votes: boolean}[], subjects: Subject[], repairs: ?Repair[], bars: ?Bar[], boots: Boot[],
 *   posts: ?{summary: string, rows: Post[]}, fleet: ?Fleet, personas_ticks: PersonaTicks[], command_prefix: ?string,
 *   diagnoses?: Diagnosis[]}} Status
 */

const POLL_MS = 1000;
/** Data counts as stale at this age. It leaves room for an agent that waits for a hung warden. */
const STALE_MS = 8000;

/** @type {Status | undefined} */
let latest;
/** When `latest` was requested, on the browser's wall clock, which keeps running while a laptop sleeps. */
let requestedAt = 0;
let failures = 0;
let lastFailure = "";

/** @param {string} id @param {string[]} labels @param {Child[][]} rows @param {Child[]} heads */
const fillTable = (id, labels, rows, heads = labels) => fill(id, ...tableParts(labels, rows, heads));

/** Runs on a timer as well, because staleness must show when no answer arrives. */
function drawSummary() {
  const age = Math.abs(Date.now() - requestedAt);
  const fresh = latest && age < STALE_MS && failures < 2 ? latest : undefined;
  if (!latest && !failures) return;
  const since = latest ? `What you see below is from ${localTime(requestedAt)}. ` : "";
  const cause = failures ? `The agent does not answer (${lastFailure}).` : "The agent has not answered since.";
  const { tone, title, text } = fresh?.headline ?? { tone: "stale", title: "No current data", text: `${since}${cause} Retrying.` };
  document.body.dataset.status = fresh?.status ?? "stale";
  document.title = `${title} · ${latest?.node ?? "zeta-bft"}`;
  byId("summary").className = `state ${tone}`;
  fill("summary", el("strong", el("span", title)), text && el("p", ...prose(text)),
    fresh?.fleet_alert && el("p.alert.state.warning", el("span", ...prose(fresh.fleet_alert))),
    ...(fresh?.asides ?? []).map((line) => el("p.aside.muted", ...prose(line))));
  if (!latest) return;
  const whose = latest.status === "unverified" ? `Unconfirmed: only what ${latest.agent}'s agent sees` : "Confirmed by the warden";
  fill("source", `${whose} · ${fresh ? "live" : `${span(age)} old`}`);
}

/** @param {Status} status */
function drawProblems({ problems }) {
  /** @param {string} label @param {Child[]} content */
  const line = (label, ...content) => el("p", el("b", label), ...content);
  /** A subject's own error is for root. @param {Problem} p */
  const error = (p) => (p.subject ? prose(`hidden; to see it, run \`zeta-bft explain ${p.subject}\``) : [el("samp", p.error)]);
  /** @param {Problem} p */
  const card = (p) => el(`article.state.${p.tone}`,
    el("h3", p.text),
    p.since && line("Since", localTime(Date.parse(p.since))),
    p.until_ms !== null && line("Until", localTime(p.until_ms)),
    p.error && line("Error", ...error(p)),
    p.changes && line("Changed", ...prose(p.changes.what)),
    p.changes && line("Way back", ...prose(p.changes.way_back)),
    p.tried && line("Tried", p.tried),
    p.repair && line("Repair", ...prose(p.repair)),
    p.next_step && line("Next step", ...prose(p.next_step)));

  /** @param {Problem} p */
  const needsNone = (p) => p.action === "none" || (p.action === "if_unintended" && p.severity !== "error");
  const notices = problems.filter((p) => needsNone(p) || (p.severity === "notice" && p.action !== "needed"));
  for (const [id, listed] of Object.entries({ problems: problems.filter((p) => !notices.includes(p)), notices })) {
    fill(id, ...listed.map(card));
    showSection(id, listed.length);
  }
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
  const columns = (ofAgents) => ["Subject", "Health", ...ofAgents, "Repair", "Repair budget"];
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
    view.hold && `On hold${view.hold.until ? ` until ${localTime(Date.parse(view.hold.until))}` : ""}, set on ${view.hold.by}: ${view.hold.reason}`,
    view.breaker && `The circuit breaker has tripped: ${view.breaker.reason}`,
    ...view.slots.map((slot) => `Slot ${slot.slot} is held by ${slot.node ?? "an unknown node"} since ${slot.since ? localTime(Date.parse(slot.since)) : "an unknown time"}`),
    ...view.notes,
  ];
  fill("fleet-notes", ...notes.map((note) => note && el("li", note)),
    view && total > view.nodes.length && el("li", ...prose(`Only ${view.nodes.length} nodes are listed, those with problems first. See \`zeta-bft fleet\`.`)));
}

/** @param {Status} status */
function draw(status) {
  setCommandPrefix(status.command_prefix);
  fill("figures", ...status.figures.map(({ label, value, note }) => el("div", el("dt", label), el("dd", value, note && el("small", note)))));
  byId("figures").hidden = status.figures.length === 0;
  fill("node", `on ${status.node}`);
  fill("footer", `zeta-bft ${status.version} · read-only · times are in your time zone, unless they end in Z or UTC`);

  for (const part of [drawProblems, drawDiagnoses, drawUptime, drawSubjects, drawPosts, drawFleet, drawTicks, drawTimeline]) part(status);
  byId("data").hidden = false;
}

async function poll() {
  const startedAt = Date.now();
  try {
    const response = await fetch("status.json", { signal: AbortSignal.timeout(STALE_MS) });
    if (!response.ok) throw new Error(`HTTP ${response.status}`);
    const status = /** @type {Status} */ (await response.json());
    if (!latest) chooseFirstRange(status);
    draw(status);
    [latest, requestedAt, failures] = [status, startedAt, 0];
  } catch (error) {
    failures += 1;
    lastFailure = error instanceof Error ? error.message : "unknown error";
  }
  drawSummary();
  setTimeout(poll, POLL_MS);
}

for (const id of ["range", "all-outages"]) byId(id).addEventListener("change", () => latest && drawUptime(latest));
setInterval(drawSummary, POLL_MS);
document.addEventListener("visibilitychange", drawSummary);
void poll();
