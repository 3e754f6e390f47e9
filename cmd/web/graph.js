// Draws the wait-for graph. Holders are on the left, and each waiting process is to the right of
// the processes that it waits for.

const maxBoxes = 40; // maximum number of processes drawn
const maxQueue = 8; // maximum number of requests drawn per file
const maxLines = 3; // maximum number of locks and requests listed in one box
const gapX = 56, gapY = 12, lineHeight = 18, padding = 12;

// describe returns the text for a lock or request: its mode, its byte range if it has one, and its
// path.
export const describe = (x) => [x.kept ? "kept" : x.orphan && !x.holder && "orphan", x.mode, x.range, "on", x["path-text"]].filter(Boolean).join(" ");

// holderTitle names whoever holds or wants a lock: the person behind a hold, or else a process.
export const holderTitle = (x) => (x.holder ?? (x.comm ? `${x.job ?? x.comm} (${x.process})` : x.process));

// drawGraph draws waiting requests from status.json into element, and returns how many it drew. It
// leaves the element alone if the graph has not changed.
export function drawGraph(element, waits, verb = "waits for") {
	const { boxes, arrows, drawn } = collect(waits, verb);
	element.parentElement.hidden = drawn === 0;
	const width = Math.max(150, Math.min(260, (element.clientWidth - gapX - 4) / 2));
	const text = JSON.stringify([width, boxes, arrows.map((a) => [a.from.name, a.to.name, a.bad])]);
	if (element.graphText !== text) {
		element.graphText = text;
		element.replaceChildren(...groups(boxes, arrows).map((group) => draw(group, width)));
	}
	return drawn;
}

// collect returns a box for each process and the arrows between them. A process that has inherited
// its parent's locks shares the parent's box, because the parent releases them only once the child
// continues.
function collect(waits, verb) {
	const boxes = new Map(), queues = new Map(), arrows = [];
	const chosen = waits.filter((w) => {
		const queued = queues.get(w["path-text"]) ?? 0;
		queues.set(w["path-text"], queued + 1);
		return queued < maxQueue;
	});
	const named = new Set(chosen.flatMap((w) => (w["blocked-by"] ?? []).map((b) => b.process)));
	const parents = new Map(chosen.map((w) => [w.process, (w.inherits ?? []).find((name) => named.has(name))]));
	const box = (x) => {
		const name = parents.get(x.process) ?? x.process;
		if (!boxes.has(name)) boxes.set(name, { name, title: name, lines: [], bad: false });
		const found = boxes.get(name);
		if (name === x.process) found.title = holderTitle(x);
		return found;
	};
	const addLine = (to, line) => { if (!to.lines.includes(line)) to.lines.push(line); };
	let drawn = 0;
	for (const w of chosen) {
		if (boxes.size >= maxBoxes) break;
		drawn++;
		const from = box(w);
		from.bad ||= Boolean(w.deadlock);
		const child = from.name === w.process ? "" : `child ${w.job ?? w.process.slice(w.process.lastIndexOf(":") + 1)} `;
		addLine(from, `${child}${verb} ${describe(w)}`);
		for (const b of w["blocked-by"] ?? []) {
			const to = box(b), bad = Boolean(w.deadlock && b.deadlock);
			if (b["path-text"] && !b.waits) addLine(to, `holds ${describe(b)}`);
			const same = arrows.find((a) => a.from === from && a.to === to);
			if (same) same.bad ||= bad;
			else if (from !== to) arrows.push({ from, to, bad });
		}
	}
	return { boxes: [...boxes.values()], arrows, drawn };
}

// groups splits a graph into its connected components.
function groups(boxes, arrows) {
	const group = new Map(boxes.map((b) => [b, { boxes: [b], arrows: [] }]));
	for (const a of arrows) {
		const into = group.get(a.to), other = group.get(a.from);
		if (into !== other) {
			into.boxes.push(...other.boxes);
			for (const b of other.boxes) group.set(b, into);
		}
	}
	for (const a of arrows) group.get(a.from).arrows.push(a);
	return [...new Set(group.values())];
}

// columnsOf assigns each box a column: 0 for holders, and for a waiter one to the right of
// everything that it waits for. Only an arrow that closes a cycle points to the right.
function columnsOf(boxes, arrows) {
	const column = new Map(), open = new Set();
	const visit = (b) => {
		if (column.has(b)) return column.get(b);
		open.add(b);
		const next = arrows.filter((a) => a.from === b && !open.has(a.to)).map((a) => visit(a.to) + 1);
		open.delete(b);
		column.set(b, Math.max(0, ...next));
		return column.get(b);
	};
	boxes.forEach(visit);
	return column;
}

// layOut positions the boxes. An arrow that crosses a column gets its own slot in that column, so
// that no box hides it.
function layOut({ boxes, arrows }, width) {
	const column = columnsOf(boxes, arrows), columns = [];
	const place = (x, height) => {
		const p = { x, height, y: 0, near: [] };
		(columns[x] ??= []).push(p);
		return p;
	};
	const places = new Map(boxes.map((b) => [b, place(column.get(b), padding + lineHeight * (1 + Math.min(b.lines.length, maxLines + 1)))]));
	const routes = arrows.map((a) => {
		const route = [places.get(a.from)], end = places.get(a.to), step = Math.sign(end.x - route[0].x);
		for (let x = route[0].x + step; x !== end.x && step !== 0; x += step) route.push(place(x, 4));
		route.push(end);
		for (let i = 1; i < route.length; i++) {
			route[i].near.push(route[i - 1]);
			route[i - 1].near.push(route[i]);
		}
		return { ...a, route };
	});
	const heightOf = (list) => list.reduce((sum, p) => sum + p.height + gapY, -gapY);
	const height = Math.max(...columns.map(heightOf));
	const stack = (list) => {
		let y = (height - heightOf(list)) / 2;
		for (const p of list) {
			p.y = y;
			y += p.height + gapY;
		}
	};
	columns.forEach(stack);
	const middle = (p) => p.y + p.height / 2;
	for (let round = 0; round < 4; round++) { // move each slot toward its neighbors
		for (const list of round % 2 ? [...columns].reverse() : columns) {
			const wanted = new Map(list.map((p) => [p, p.near.length ? p.near.reduce((sum, n) => sum + middle(n), 0) / p.near.length : middle(p)]));
			list.sort((a, b) => wanted.get(a) - wanted.get(b));
			stack(list);
		}
	}
	return { places, routes, height, width: columns.length * (width + gapX) - gapX };
}

function draw(group, width) {
	const { places, routes, ...size } = layOut(group, width);
	const drawing = document.createElement("div");
	drawing.className = "boxes";
	drawing.style.width = `${size.width}px`;
	drawing.style.height = `${size.height}px`;
	const lines = document.createElementNS("http://www.w3.org/2000/svg", "svg");
	for (const r of routes.sort((a, b) => a.bad - b.bad)) { // red ones on top
		const line = document.createElementNS("http://www.w3.org/2000/svg", "path");
		line.setAttribute("d", arrowPath(r.route, width));
		line.setAttribute("class", r.bad ? "bad" : "");
		lines.append(line);
	}
	drawing.append(lines, ...group.boxes.map((b) => drawBox(b, places.get(b), width)));
	return drawing;
}

function drawBox(b, place, width) {
	const box = document.createElement("div");
	box.className = b.bad ? "bad" : "";
	Object.assign(box.style, { left: `${place.x * (width + gapX)}px`, top: `${place.y}px`, width: `${width}px`, height: `${place.height}px` });
	const more = b.lines.length - maxLines;
	const lines = more > 1 ? [...b.lines.slice(0, maxLines), `and ${more} more`] : b.lines;
	const title = document.createElement("b");
	title.textContent = b.title;
	box.append(title, ...lines.map((text) => Object.assign(document.createElement("span"), { textContent: text })));
	box.title = [title.textContent, ...b.lines].join("\n");
	return box;
}

// arrowPath returns the SVG path for an arrow and its head. Leftward and rightward arrows are
// offset slightly, so that both are visible when two processes wait for each other.
function arrowPath(route, width) {
	const right = route.at(-1).x > route[0].x, shift = right ? 6 : -6;
	const start = (p) => p.x * (width + gapX) + (right ? width : 0), end = (p) => p.x * (width + gapX) + (right ? 0 : width);
	const y = (p) => p.y + p.height / 2 + (p.height > 4 ? shift : 0);
	let path = `M${start(route[0])} ${y(route[0])}`;
	for (let i = 1; i < route.length; i++) {
		const from = route[i - 1], to = route[i], half = (start(from) + end(to)) / 2;
		path += `C${half} ${y(from)} ${half} ${y(to)} ${end(to)} ${y(to)}`;
		if (i < route.length - 1) path += `H${start(to)}`;
	}
	const tip = end(route.at(-1)), at = y(route.at(-1)), back = tip + (right ? -7 : 7);
	return `${path}M${back} ${at - 4}L${tip} ${at}L${back} ${at + 4}`;
}
