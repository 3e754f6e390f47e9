// Keeps the status page up to date with status.json. Names go into the page as text alone, in the
// escaped form that the daemon gives.

import { describe, drawGraph } from "./graph.js";

const interval = 1000; // ms between two requests
const find = (id) => document.getElementById(id);
const count = (n, one, many) => `${n.toLocaleString("en")} ${n === 1 ? one : many}`;

// formatAge returns a time in seconds as commands print it: 4s, 2m10s, 3h5m, 4d.
function formatAge(seconds) {
	const s = Math.max(0, Math.round(seconds));
	if (s < 60) return `${s}s`;
	if (s < 3600) return `${Math.floor(s / 60)}m${s % 60}s`;
	if (s < 48 * 3600) return `${Math.floor(s / 3600)}h${Math.floor(s / 60) % 60}m`;
	return `${Math.floor(s / 86400)}d`;
}

// fillTable shows rows of cells. A cell is a text, or an element as [name, properties]. Rows that
// stay the same keep their elements, and so the keyboard's focus.
function fillTable(table, rows) {
	const body = table.tBodies[0];
	const old = new Map(Array.from(body.rows, (row) => [row.cellsText, row]));
	const shown = rows.map(({ cells, bad }) => {
		const text = JSON.stringify([cells, bad]);
		const row = old.get(text) ?? makeRow(cells, bad, table.tHead === null);
		old.delete(text);
		row.cellsText = text;
		return row;
	});
	const keep = new Set(shown);
	for (const row of Array.from(body.rows)) if (!keep.has(row)) row.remove();
	shown.forEach((row, i) => { if (body.rows[i] !== row) body.insertBefore(row, body.rows[i] ?? null); });
	(table.closest(".scroll") ?? table).hidden = rows.length === 0;
}

function makeRow(cells, bad, hasHeading) {
	const row = document.createElement("tr");
	row.className = bad ? "bad" : "";
	cells.forEach((cell, i) => {
		const td = document.createElement(hasHeading && i === 0 ? "th" : "td");
		if (Array.isArray(cell)) td.append(Object.assign(document.createElement(cell[0]), cell[1]));
		else td.textContent = cell;
		row.append(td);
	});
	return row;
}

const pathCell = (x) => ["a", { href: `?path=${encodeURIComponent(x["path-text"])}`, textContent: x["path-text"], title: "show only this path" }];
const ageCell = (since) => ["time", { dateTime: since }];
const modeText = (x) => (x.range ? `${x.mode} ${x.range}` : x.mode);
const processText = (x) => (x.comm ? `${x.process} ${x.job ?? x.comm}` : x.process) + (x.kept ? " (kept; may still be running)" : x.orphan ? " (orphan)" : "");

// blockerText says what blocks a request. Without blockers it waits for an earlier request of
// another host.
function blockerText(wait) {
	const lines = (wait["blocked-by"] ?? []).map((b) => {
		const what = b["path-text"] === wait["path-text"] ? modeText(b) : b["path-text"] && describe(b);
		return `${processText(b)}${what ? `, ${b.waits ? "waits for" : "holds"} ${what}` : ""}`;
	});
	if (wait["more-blockers"]) lines.push(lines.length ? "and perhaps others" : "locks below it");
	return lines.join("\n") || "an earlier request";
}

function showWaiting(locks) {
	const waiting = locks.waiting, total = locks["waiting-total"];
	fillTable(find("waiting"), waiting.map((w) => ({
		cells: [pathCell(w), modeText(w), processText(w), ageCell(w.since), blockerText(w)], bad: w.deadlock,
	})));
	const drawn = drawGraph(find("waiting-graph"), waiting);
	let text = total === 0 ? "No requests are waiting." : `${count(total, "request is waiting", "requests are waiting")}.`;
	if (waiting.some((w) => w.deadlock)) text += " There is a deadlock, shown in red.";
	if (drawn < total) text += ` The graph shows ${drawn} of them`;
	if (drawn < total && waiting.length < total) text += `, the table ${waiting.length}`;
	if (drawn < total) text += ": deadlocks first, then the oldest of each file. Filter by path to see others.";
	setText(find("waiting-text"), text);
	find("waiting-graph").setAttribute("aria-label", `${text} The table below says what blocks each of them.`);
	find("legend").hidden = drawn === 0;
}

function showDeadlocks(list) {
	fillTable(find("deadlocks"), list.map((d) => ({
		cells: [ageCell(d.time), processText(d.waits[0]), pathCell(d.waits[0]),
			d.waits.map((w) => `${processText(w)} waited for ${describe(w)}`).join("\n") +
				(d["left-out"] ? `\nand ${count(d["left-out"], "request", "requests")} more` : "")],
	})));
	setText(find("deadlocks-text"), list.length === 0 ? "None." : "The graph shows the newest one. Its youngest request was refused, so that the others could continue.");
	drawGraph(find("deadlock-graph"), list.length > 0 ? list[0].waits : [], "waited for");
	find("deadlock-graph").setAttribute("aria-label", "The newest deadlock. The first row of the table below describes it.");
}

function showHeld(locks) {
	const total = locks["held-total"];
	const hasTerms = locks.held.some((l) => l.ends || l.note);
	const termsCells = (l) => (hasTerms ? [l.ends ? new Date(l.ends).toLocaleString() : "", l.note ?? ""] : []);
	for (const heading of document.querySelectorAll("#held .terms")) heading.hidden = !hasTerms;
	fillTable(find("held"), locks.held.map((l) => ({
		cells: [pathCell(l), modeText(l), processText(l), ageCell(l.since), l.fence ?? "", ...termsCells(l)],
	})));
	let text = total === 0 ? "No locks are held." : `${count(total, "lock is held", "locks are held")}.`;
	if (locks.held.length < total) text += ` The table shows the ${locks.held.length} oldest. Filter by path to see others; lockfs ls lists them all.`;
	if (locks.more) text += " There are more locks than this page reads, so all its numbers are too low.";
	setText(find("held-text"), text);
}

function showJobs(jobs) {
	const when = (time) => (time ? new Date(time).toLocaleString(undefined, { dateStyle: "medium", timeStyle: "short" }) : "");
	fillTable(find("jobs"), jobs.list.map((j) => ({
		cells: [pathCell(j), j.state, j.host ?? "", when(j.started), "took-seconds" in j ? formatAge(j["took-seconds"]) : "",
			String(j.exit ?? ""), when(j["last-success"])],
		bad: j["needs-attention"],
	})));
	const bad = jobs.list.filter((j) => j["needs-attention"]).length;
	let text = jobs.list.length === 0 ? "None that are readable by all users." : `${count(bad, "job needs", "jobs need")} attention.`;
	if (jobs.more) text += " There are more jobs than this page shows; lockfs jobs lists them all.";
	setText(find("jobs-text"), text);
}

function showHosts(hosts) {
	fillTable(find("hosts"), hosts.map((h) => {
		const left = h["lease-seconds"] ?? 0, ttl = h["ttl-seconds"] ?? 0;
		const meter = ["meter", { max: ttl || 1, low: ttl / 2, optimum: ttl, value: left, ariaLabel: "lease left" }];
		const state = (h.state === "left" ? "stopped" : h.state) + (h["disk-full"] ? ", disk full" : "");
		return {
			cells: [h.name, h.role, state, h.session ? meter : "", h.session ? `${left.toFixed(1)}s of ${ttl}s` : "no session",
				String(h.reports), h.address, h.zone ?? "", h.fence ?? "", h.version],
			bad: h["disk-full"] || h.state !== "left" && left < ttl / 2 || h.state === "failed",
		};
	}));
}

// setText changes a text only if it is another one, since screen readers announce each change.
function setText(element, text) {
	if (element.textContent !== text) element.textContent = text;
}

function show(status) {
	find("live").hidden = false; // first, since a graph needs to know its width
	const locks = status.locks, problem = status["not-ready"] ?? status.warning;
	setText(find("ready"), status["not-ready"] ? `Not ready: ${problem}` : problem ? `Ready, but ${problem}` : "Ready");
	find("ready").className = problem ? "bad" : "";
	for (const part of document.querySelectorAll(".locks, #filter")) part.hidden = !locks;
	setText(find("no-names"), locks ? "" : "Names of files and processes are shown on a loopback address only, and only if every user may use a mount.");
	if (locks) {
		showWaiting(locks);
		showDeadlocks(locks.deadlocks);
		showHeld(locks);
	}
	if (status.jobs) showJobs(status.jobs);
	showHosts(status.hosts);
	fillTable(find("facts"), status.facts.map((f) => ({ cells: [f.name, f.value] })));
	for (const age of document.querySelectorAll("time")) setText(age, formatAge((Date.parse(status.time) - Date.parse(age.dateTime)) / 1000));
	const waits = locks?.["waiting-total"] ? `, ${locks["waiting-total"]} waiting` : "";
	document.title = `lockfs ${status.host}: ${status["not-ready"] ? "not ready" : status.state}${waits}`;
}

let wake = () => {}; // ends the pause between two requests
let lastAnswer = new Date();

async function refresh() {
	try {
		const answer = await fetch(`status.json${location.search}`, { signal: AbortSignal.timeout(10000) });
		if (!answer.ok) throw new Error(await answer.text());
		show(await answer.json());
		lastAnswer = new Date();
		find("live").className = "";
	} catch (err) {
		console.error(err);
		setText(find("ready"), `The daemon is not responding. This page was last updated at ${lastAnswer.toLocaleTimeString()}.`);
		find("ready").className = "bad";
		find("live").className = "stale";
	}
}

const path = find("path");
path.value = new URLSearchParams(location.search).get("path") ?? "";
path.addEventListener("input", () => {
	history.replaceState(null, "", path.value ? `?path=${encodeURIComponent(path.value)}` : location.pathname);
	wake();
});
find("filter").addEventListener("submit", (event) => event.preventDefault());
document.addEventListener("visibilitychange", () => wake());

for (;;) {
	if (!document.hidden) await refresh();
	await new Promise((done) => {
		wake = done;
		if (!document.hidden) setTimeout(done, interval);
	});
}
