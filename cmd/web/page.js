// Keeps the status page up to date with status.json. Names arrive already escaped by the daemon.

import { fill, fillTable, setText } from "./elements.js";
import { describe, drawGraph, holderTitle } from "./graph.js";

const interval = 1000; // ms between polls
const stripLength = 30; // number of recent runs drawn for each job
const find = (id) => document.getElementById(id);
const number = (n) => n.toLocaleString("en");
const count = (n, one, many) => `${number(n)} ${n === 1 ? one : many}`;

// The level, and so the color, of each state of a job, host, service or member. Other states are gray.
const levels = {
	ok: "good", running: "busy", failed: "bad", interrupted: "bad", overdue: "warn",
	alive: "good", suspect: "warn", "disk full": "bad",
	up: "good", down: "bad", away: "warn", failing: "bad", silent: "bad", maintenance: "busy",
};

// formatAge formats seconds as the lockfs commands do: 4s, 2m10s, 3h5m, 4d.
function formatAge(seconds) {
	const s = Math.max(0, Math.round(seconds));
	if (s < 60) return `${s}s`;
	if (s < 3600) return `${Math.floor(s / 60)}m${s % 60}s`;
	if (s < 48 * 3600) return `${Math.floor(s / 3600)}h${Math.floor(s / 60) % 60}m`;
	return `${Math.floor(s / 86400)}d`;
}

// formatDate returns the page's only date format, 2026-03-01 14:05, in the browser's time zone.
function formatDate(time) {
	const d = new Date(time), pad = (n) => String(n).padStart(2, "0");
	return `${d.getFullYear()}-${pad(d.getMonth() + 1)}-${pad(d.getDate())} ${pad(d.getHours())}:${pad(d.getMinutes())}`;
}

const twoLines = (first, ...second) => ["div", {}, first, ["small", {}, ...second]];
const fixed = (...parts) => ["span", { className: "fixed" }, ...parts];
const whole = (text) => text && ["span", { className: "whole" }, text];
const badge = (state, text = state) => ["span", { className: `badge ${levels[state] ?? "idle"}` }, text];
const pathLink = (x) => ["a", { href: `?path=${encodeURIComponent(x["path-text"])}`, title: "Show only this path" }, x["path-text"]];
const date = (time) => ["time", { dateTime: time }, formatDate(time)];
const modeText = (x) => (x.range ? `${x.mode} ${x.range}` : x.mode);
const modeCell = (x) => ["span", { className: "mode" }, modeText(x)];

// updateClocks fills in these <time> elements, so that a row is not rebuilt just because time has
// passed.
const age = (time) => ["time", { dateTime: time, className: "age" }];
const dateCell = (time) => time && twoLines(date(time), ["time", { dateTime: time, className: "relative" }]);

function updateClocks(now) {
	for (const clock of document.querySelectorAll("time.age, time.relative")) {
		const seconds = (Date.parse(now) - Date.parse(clock.dateTime)) / 1000;
		if (clock.className === "age") setText(clock, formatAge(seconds));
		else setText(clock, seconds < 0 ? `in ${formatAge(-seconds)}` : `${formatAge(seconds)} ago`);
	}
}

const orphanRemark = (x) => (x.kept ? " (kept; may still be running)" : x.orphan && !x.holder ? " (orphan)" : "");
const processText = (x) => holderTitle(x) + orphanRemark(x);

function processCell(x) {
	if (x.holder) return twoLines(x.holder, `hold, taken on ${x.process.slice(0, x.process.lastIndexOf(":"))}`);
	return x.comm ? twoLines(x.job ?? x.comm, whole(x.process), orphanRemark(x)) : ["span", {}, whole(x.process), orphanRemark(x)];
}

// blockerText describes what blocks a request. A request with no known blockers is queued behind an
// earlier request from another host.
function blockerText(wait) {
	const lines = (wait["blocked-by"] ?? []).map((b) => {
		const what = b["path-text"] === wait["path-text"] ? modeText(b) : b["path-text"] && describe(b);
		const note = b.note ? `: ${b.note}` : "";
		return `${processText(b)}${what ? `, ${b.waits ? "waits for" : "holds"} ${what}` : ""}${note}`;
	});
	if (wait["more-blockers"]) lines.push(lines.length ? "and perhaps others" : "locks that this page cannot show");
	return lines.join("\n") || "an earlier request";
}

const emptyText = (locks, text) => (locks.filter ? "None match the filter." : text);

// noLocks stands in for the lists on a page that shows no names.
const noLocks = { held: [], waiting: [], "held-total": 0, "waiting-total": 0, hasNoNames: true };

// withHidden adds a sentence about hidden locks or requests to a section's text. If all of them are
// hidden, that sentence replaces the text.
function withHidden(text, { locks, shown, hidden, noun, verb }) {
	if (hidden === 0) return text;
	const reason = locks.hasNoNames ? ", but this page shows no names" : " in directories that not every user may list";
	const sentence = `${count(hidden, `hidden ${noun} is`, `hidden ${noun}s are`)} ${verb}${reason}. Run lockfs ls as root to list all ${noun}s.`;
	return shown === 0 && !locks.filter ? sentence : `${text} ${sentence}`;
}

function showWaiting(locks, counts) {
	const waiting = locks.waiting, total = locks["waiting-total"];
	fillTable(find("waiting"), waiting.map((w) => ({
		cells: [pathLink(w), modeCell(w), processCell(w), age(w.since), blockerText(w)], bad: w.deadlock,
	})));
	const drawn = drawGraph(find("waiting-graph"), waiting);
	let text = total === 0 ? emptyText(locks, "No requests are waiting.") : `${count(total, "request is waiting", "requests are waiting")}.`;
	if (waiting.some((w) => w.deadlock)) text += " There is a deadlock, shown in red.";
	if (drawn < total) text += ` The graph shows ${drawn} of them`;
	if (drawn < total && waiting.length < total) text += `, the table ${waiting.length}`;
	if (drawn < total) text += ": deadlocks first, then the oldest of each file. Filter by path to see others.";
	text = withHidden(text, { locks, shown: total, hidden: counts["hidden-waiting"], noun: "request", verb: "waiting" });
	setText(find("waiting-text"), text);
	find("waiting-graph").setAttribute("aria-label", `${text} The table below says what blocks each of them.`);
}

function showDeadlocks(list) {
	fillTable(find("deadlocks"), list.map((d) => ({
		cells: [pathLink(d.waits[0]), dateCell(d.time), processCell(d.waits[0]),
			d.waits.map((w) => `${processText(w)} waited for ${describe(w)}`).join("\n") +
				(d["left-out"] ? `\nand ${count(d["left-out"], "request", "requests")} more` : "")],
	})));
	setText(find("deadlocks-text"), list.length === 0 ? "None." : "The youngest request of each was refused, so that the others could continue.");
	drawGraph(find("deadlock-graph"), list.length > 0 ? list[0].waits : [], "waited for");
	find("deadlock-graph").setAttribute("aria-label", "The newest deadlock. The first row of the table below describes it.");
}

function showHeld(locks, counts) {
	const total = locks["held-total"];
	fillTable(find("held"), locks.held.map((l) => ({
		cells: [pathLink(l), modeCell(l), processCell(l), age(l.since), l.fence, dateCell(l.ends), l.note],
	})));
	let text = total === 0 ? emptyText(locks, "No locks are held.") : `${count(total, "lock is held", "locks are held")}.`;
	if (locks.held.length < total) text += ` The table shows the ${locks.held.length} oldest. Filter by path to see others; lockfs ls lists them all.`;
	text = withHidden(text, { locks, shown: total, hidden: counts["hidden-held"], noun: "lock", verb: "held" });
	if (counts.more) text += " There are more locks than this page reads, so all its numbers are too low.";
	setText(find("held-text"), text);
}

const resultText = (run) => (run.exit ? `${run.state} (exit ${run.exit})` : run.state);

// tookPart returns how long a run took, or has been running.
function tookPart(run, isRunning) {
	return isRunning ? age(run.started) : "took-seconds" in run && formatAge(run["took-seconds"]);
}

// runStrip draws one bar for each of a job's recent runs, the newest on the right.
function runStrip(job) {
	const runs = (job.runs ?? []).slice(0, stripLength).reverse();
	const bars = runs.map((run) => {
		const took = run.state !== "running" && "took-seconds" in run ? ` after ${formatAge(run["took-seconds"])}` : "";
		return ["i", { className: levels[run.state] ?? "idle", title: `${formatDate(run.started)} on ${run.host}: ${resultText(run)}${took}` }];
	});
	const ariaLabel = `${runs.filter((run) => run.state === "ok").length} of the last ${count(runs.length, "run", "runs")} succeeded`;
	return ["div", { className: "runs", role: "img", ariaLabel }, ...Array(stripLength - runs.length).fill(["i", { className: "empty" }]), ...bars];
}

function jobRow(job) {
	const took = tookPart(job, job.running);
	return {
		cells: [
			job.period ? twoLines(pathLink(job), `once per ${job.period}`) : pathLink(job),
			["div", {}, badge(job.state), job.running && job.state !== "running" && badge("running")],
			runStrip(job),
			job.started && twoLines(date(job.started), job.host, took && ", ", took, Boolean(job.exit) && `, exit ${job.exit}`),
			dateCell(job["last-success"]) ?? "never",
			dateCell(job.overdue),
		],
		bad: job["needs-attention"],
	};
}

function showJobs(jobs, counts, filter) {
	const list = jobs?.list ?? [];
	fillTable(find("jobs"), list.map(jobRow));
	let text = counts["need-attention"] ? `${count(counts["need-attention"], "job needs", "jobs need")} attention.` : "No job needs attention.";
	if (counts.total === 0) text = "None yet. A job appears here once it has run under lockfs run --once-per.";
	else if (jobs && filter) text = `${count(list.length, "job matches", "jobs match")} the filter.`;
	if (jobs?.more || counts.more) text += " There are more jobs than this page shows; lockfs jobs lists them all.";
	setText(find("jobs-text"), text);

	const needy = counts["hidden-need-attention"];
	const reason = jobs ? "because not every user may read the file" : "because this page shows no names";
	find("hidden-jobs").hidden = counts.hidden === 0;
	setText(find("hidden-jobs"), `${count(counts.hidden, "job is", "jobs are")} hidden, ${reason}. ` +
		`${needy ? `${count(needy, "hidden job needs", "hidden jobs need")} attention. ` : ""}Run lockfs jobs as root to list all jobs.`);
	showHistory(list.find((job) => job["path-text"] === filter?.replace(/\/$/, "")));
}

// showHistory lists the runs of the job that the filter names, if there is one.
function showHistory(job) {
	find("history-section").hidden = !job;
	setText(find("history-text"), job ? `The recent runs of ${job["path-text"]}.` : "");
	fillTable(find("history"), (job?.runs ?? []).map((run) => ({
		cells: [date(run.started), badge(run.state, resultText(run)), run.host, tookPart(run, run.state === "running")],
	})));
}

function serviceRow(service) {
	let members = service.members ? `${number(service.listed)} of ${number(service.members)} listed` : "none";
	if (service.hidden) members += `; ${number(service.hidden)} hidden, because not every user may read the file`;
	return { cells: [pathLink(service), badge(service.state), members], bad: service.state === "down" };
}

function memberRow(member) {
	const isOut = member.state === "maintenance";
	const state = isOut ? twoLines(badge(member.state), member.health ? `otherwise ${member.health}` : "not registered") : badge(member.state);
	const since = isOut ? member["maintenance-since"] : member.since;
	const value = member.value?.length <= 24 ? whole(member.value) : member.value; // such as an address
	return { cells: [pathLink(member), state, value, whole(member.process), dateCell(since), member.reason] };
}

function showServices(services, counts, filter) {
	const { list = [], members = [], more } = services ?? {};
	fillTable(find("services"), list.map(serviceRow));
	fillTable(find("members"), members.map(memberRow));
	let text = counts.down ? `${count(counts.down, "service has", "services have")} no listed member.` : "Every service has a listed member.";
	if (counts.degraded) text += ` ${count(counts.degraded, "service has", "services have")} unhealthy members.`;
	if (services && filter) text = `${count(list.length, "service", "services")} and ${count(members.length, "member", "members")} match the filter.`;
	if (more || counts.more) text += " There are more than this page shows. Filter by path, or run lockfs services.";
	setText(find("services-text"), text);

	const reason = services ? "because not every user may list the directory" : "because this page shows no names";
	find("hidden-services").hidden = counts.hidden === 0;
	setText(find("hidden-services"), `${count(counts.hidden, "service is", "services are")} hidden, ${reason}. ` +
		"Run lockfs services as root to list all services.");
}

function showHosts(hosts) {
	fillTable(find("hosts"), hosts.map((h) => {
		const left = h["lease-seconds"] ?? 0, ttl = h["ttl-seconds"] ?? 0;
		const bar = ["i", { style: `width: ${Math.round(100 * left / ttl)}%` }];
		const meter = ["span", { className: `meter ${left < ttl / 2 ? "bad" : "good"}` }, bar];
		return {
			cells: [h.name, ["div", {}, badge(h.state === "left" ? "stopped" : h.state), h["disk-full"] && badge("disk full")], fixed(h.role),
				h.session ? fixed(meter, `${formatAge(left)} of ${formatAge(ttl)}`) : "no session",
				number(h.reports), h.address, h.zone, h.fence, h.version],
			bad: h["disk-full"] || h.down,
		};
	}));
}

function showTotals({ hosts, locks, outdated, "lock-counts": lockCounts, "job-counts": jobs, "service-counts": services }) {
	const tile = (section, label, value, rest, isBad) => ["a", { href: `#${section}-section`, className: isBad ? "bad" : "" },
		["small", {}, label], ["b", {}, number(value)], ["span", {}, ` ${rest}`]];
	const scope = locks?.filter ? "matching" : "";
	const needy = jobs["need-attention"];
	const jobsTile = needy ? tile("jobs", "Jobs needing attention", needy, `of ${number(jobs.total)}`, true) : tile("jobs", "Jobs", jobs.total, "");
	const held = scope ? locks["held-total"] : lockCounts.held;
	const waiting = scope ? locks["waiting-total"] : lockCounts.waiting;
	fill(find("totals"), [
		tile("hosts", "Hosts", hosts.filter((h) => h.state === "alive").length, `of ${number(hosts.length)} up`, hosts.some((h) => h.down)),
		!outdated && services.total > 0 && tile("services", "Services", services.total - services.down, `of ${number(services.total)} up`, services.down > 0),
		!outdated && jobsTile,
		!outdated && tile("held", "Locks held", held, scope),
		!outdated && tile("waiting", "Requests waiting", waiting, scope, locks?.waiting.some((w) => w.deadlock)),
	].filter(Boolean));
}

function showHealth({ level, headline, "tolerance-text": tolerance = "", problems }) {
	find("health").className = level;
	setText(find("headline"), headline);
	setText(find("tolerance"), tolerance);
	fill(find("problems"), problems.map((text) => ["li", {}, text]));
	document.title = `${headline} · ${document.querySelector("h1").textContent}`;
}

function show(status) {
	// Unhide the page first, because a graph needs to know its width. A daemon that is starting has
	// nothing to show yet.
	find("live").hidden = status.state === "starting";
	const locks = status.locks;
	showHealth(status.health);
	showTotals(status);
	for (const part of document.querySelectorAll("#deadlocks-section, #held-note, #filter")) part.hidden = !locks;
	find("outdated").hidden = !status.outdated;
	for (const part of document.querySelectorAll("#jobs-section, #waiting-section, #held-section")) part.hidden = Boolean(status.outdated);
	find("services-section").hidden = Boolean(status.outdated) || status["service-counts"].total === 0;
	document.body.classList.toggle("filtered", Boolean(locks?.filter));
	showWaiting(locks ?? noLocks, status["lock-counts"]);
	showHeld(locks ?? noLocks, status["lock-counts"]);
	if (locks) showDeadlocks(locks.deadlocks);
	showServices(status.services, status["service-counts"], locks?.filter);
	showJobs(status.jobs, status["job-counts"], locks?.filter);
	showHosts(status.hosts);
	fill(find("facts"), status.facts.map((f) => ["div", { className: f.value.length > 20 ? "wide" : "" }, ["dt", {}, f.name], ["dd", {}, f.value]]));
	updateClocks(status.time);

	const names = locks || status.outdated ? "" : "Names of files and processes are shown on a loopback address only, and only if every user may use a mount. ";
	setText(find("footer"), `${names}Updated every second. Times are in ${Intl.DateTimeFormat().resolvedOptions().timeZone}.`);
}

let wake = () => {}; // cuts short the pause before the next poll
let lastAnswer = new Date();

const showLastUpdate = () => setText(find("footer"), `Not updated since ${formatDate(lastAnswer)}.`);

async function refresh() {
	const overdue = setTimeout(showLastUpdate, 2 * interval); // a frozen daemon takes longer to time out
	try {
		const answer = await fetch(`status.json${location.search}`, { signal: AbortSignal.timeout(10000) });
		if (!answer.ok) throw new Error(await answer.text());
		show(await answer.json());
		lastAnswer = new Date();
		find("live").className = "";
	} catch (err) {
		console.error(err);
		showHealth({ level: "bad", headline: "The daemon is not responding", problems: [`This page was last updated at ${formatDate(lastAnswer)}.`] });
		find("live").className = "stale";
		showLastUpdate();
	}
	clearTimeout(overdue);
}

const path = find("path");
function readFilterFromAddress() {
	path.value = new URLSearchParams(location.search).get("path") ?? "";
	wake();
}
readFilterFromAddress();
for (const event of ["popstate", "pageshow"]) addEventListener(event, readFilterFromAddress);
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
