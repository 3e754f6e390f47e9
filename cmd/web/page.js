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
	return x.comm ? twoLines(x.job ?? x.comm, x.process + orphanRemark(x)) : processText(x);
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

function showWaiting(locks) {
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
	const hidden = locks["hidden-waiting"];
	if (hidden > 0) {
		if (total === 0 && !locks.filter) text = "";
		text += ` ${count(hidden, "hidden request is", "hidden requests are")} waiting for files that not every user may see.`;
		text += " Run lockfs ls as root to list all requests.";
	}
	setText(find("waiting-text"), text.trim());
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

function showHeld(locks) {
	const total = locks["held-total"];
	fillTable(find("held"), locks.held.map((l) => ({
		cells: [pathLink(l), modeCell(l), processCell(l), age(l.since), l.fence, dateCell(l.ends), l.note],
	})));
	let text = total === 0 ? emptyText(locks, "No locks are held.") : `${count(total, "lock is held", "locks are held")}.`;
	if (locks.held.length < total) text += ` The table shows the ${locks.held.length} oldest. Filter by path to see others; lockfs ls lists them all.`;
	if (locks.more) text += " There are more locks than this page reads, so all its numbers are too low.";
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
	showHistory(list.find((job) => job["path-text"] === filter));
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
	const state = ["div", {}, badge(member.state), member.health && badge(member.health)];
	return { cells: [pathLink(member), state, member.value, member.process, dateCell(member.since), member.reason] };
}

function showServices(services, counts, filter) {
	const { list = [], members = [], more } = services ?? {};
	fillTable(find("services"), list.map(serviceRow));
	fillTable(find("members"), members.map(memberRow));
	let text = counts.down ? `${count(counts.down, "service has", "services have")} no listed member.` : "Every service has a listed member.";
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

function showTotals({ hosts, locks, outdated, "job-counts": jobs, "service-counts": services }) {
	const tile = (section, label, value, rest, isBad) => ["a", { href: `#${section}-section`, className: isBad ? "bad" : "" },
		["small", {}, label], ["b", {}, number(value)], ["span", {}, ` ${rest}`]];
	const scope = locks?.filter ? "matching" : "";
	const needy = jobs["need-attention"];
	const jobsTile = needy ? tile("jobs", "Jobs needing attention", needy, `of ${number(jobs.total)}`, true) : tile("jobs", "Jobs", jobs.total, "");
	const hiddenWaiting = locks && !locks.filter ? locks["hidden-waiting"] : 0;
	fill(find("totals"), [
		tile("hosts", "Hosts", hosts.filter((h) => h.state === "alive").length, `of ${number(hosts.length)} up`, hosts.some((h) => h.down)),
		!outdated && services.total > 0 && tile("services", "Services", services.total - services.down, `of ${number(services.total)} up`, services.down > 0),
		!outdated && jobsTile,
		locks && tile("held", "Locks held", locks["held-total"], scope),
		locks && tile("waiting", "Requests waiting", locks["waiting-total"] + hiddenWaiting, scope, locks.waiting.some((w) => w.deadlock)),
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
	for (const part of document.querySelectorAll(".locks, #filter")) part.hidden = !locks;
	find("outdated").hidden = !status.outdated;
	find("jobs-section").hidden = Boolean(status.outdated);
	find("services-section").hidden = Boolean(status.outdated) || status["service-counts"].total === 0;
	document.body.classList.toggle("filtered", Boolean(locks?.filter));
	if (locks) {
		showWaiting(locks);
		showDeadlocks(locks.deadlocks);
		showHeld(locks);
	}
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

async function refresh() {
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
	}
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
