// Builds the page's elements from plain data. Strings only ever become text nodes, so a file name
// cannot inject markup.
//
// A "part" is a string, or an element written as [tag, properties, ...parts].

function build(part) {
	if (!Array.isArray(part)) return part;
	const [tag, properties, ...parts] = part;
	const element = Object.assign(document.createElement(tag), properties, { source: JSON.stringify(part), outline: outlineOf(part) });
	element.append(...parts.filter(Boolean).map(build));
	return element;
}

// outlineOf describes a part without its contents, if those are all elements. An element can be
// updated to any part with the same outline.
function outlineOf([tag, properties, ...parts]) {
	return parts.filter(Boolean).every(Array.isArray) ? JSON.stringify([tag, properties]) : null;
}

// fill replaces an element's children with parts. Whatever is unchanged keeps its DOM element, and so
// its keyboard focus, selection and tooltip. That includes a cell whose row has changed.
export function fill(parent, parts) {
	const old = Array.from(parent.children), unused = new Set(old);
	const bySource = new Map(old.map((child) => [child.source, child]));
	const take = (child) => (unused.delete(child) ? child : null);
	const sources = parts.map((part) => JSON.stringify(part));
	const inPlace = sources.map((source, i) => (old[i]?.source === source ? take(old[i]) : null));
	const unchanged = sources.map((source, i) => inPlace[i] ?? take(bySource.get(source)));
	const shown = parts.map((part, i) => {
		if (unchanged[i]) return unchanged[i];
		const similar = old[i]?.outline && old[i].outline === outlineOf(part) && take(old[i]);
		if (!similar) return build(part);
		fill(similar, part.slice(2).filter(Boolean));
		return Object.assign(similar, { source: sources[i] });
	});
	for (const child of unused) child.remove();
	shown.forEach((child, i) => { if (parent.children[i] !== child) parent.insertBefore(child, parent.children[i] ?? null); });
}

// fillTable shows rows of the form { cells, bad }, and hides the columns in which every cell is
// empty. Each cell also gets its column's heading, which narrow screens show in place of the head.
export function fillTable(table, rows) {
	const headings = Array.from(table.tHead.rows[0].cells);
	headings.forEach((heading, i) => { heading.hidden = !rows.some((row) => row.cells[i]); });
	fill(table.tBodies[0], rows.map(({ cells, bad }) => ["tr", { className: bad ? "bad" : "" },
		...headings.map(({ className, hidden }, i) => ["td", { className, hidden }, cells[i]])]));
	for (const row of table.tBodies[0].rows) headings.forEach((heading, i) => { row.cells[i].dataset.label = heading.textContent; });
	table.hidden = rows.length === 0;
}

// setText updates an element's text only if it differs, because screen readers announce every
// change.
export function setText(element, text) {
	if (element.textContent !== text) element.textContent = text;
}
