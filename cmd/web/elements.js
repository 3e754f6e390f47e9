// Builds the page's elements from plain data. Strings only ever become text nodes, so a file name
// cannot inject markup.
//
// A "part" is a string, or an element written as [tag, properties, ...parts].

function build(part) {
	if (!Array.isArray(part)) return part;
	const [tag, properties, ...parts] = part;
	const element = Object.assign(document.createElement(tag), properties);
	element.append(...parts.filter(Boolean).map(build));
	return element;
}

// fill replaces an element's children with parts. An unchanged child keeps its DOM element, and so
// its keyboard focus, selection and tooltip.
export function fill(parent, parts) {
	const old = new Map(Array.from(parent.children, (child) => [child.source, child]));
	const shown = parts.map((part) => {
		const source = JSON.stringify(part);
		const child = old.get(source) ?? Object.assign(build(part), { source });
		old.delete(source);
		return child;
	});
	const keep = new Set(shown);
	for (const child of Array.from(parent.children)) if (!keep.has(child)) child.remove();
	shown.forEach((child, i) => { if (parent.children[i] !== child) parent.insertBefore(child, parent.children[i] ?? null); });
}

// fillTable shows rows of the form { cells, bad }, and hides the columns in which every cell is
// empty. Each cell also gets its column's heading, which narrow screens show in place of the head.
export function fillTable(table, rows) {
	const headings = Array.from(table.tHead.rows[0].cells);
	headings.forEach((heading, i) => { heading.hidden = !rows.some((row) => row.cells[i]); });
	fill(table.tBodies[0], rows.map(({ cells, bad }) => ["tr", { className: bad ? "bad" : "" },
		...headings.map(({ className, hidden }, i) => ["td", { className, hidden }, cells[i]])]));
	for (const row of table.tBodies[0].rows) headings.forEach((heading, i) => { row.cells[i].dataset.label ??= heading.textContent; });
	table.hidden = rows.length === 0;
}

// setText updates an element's text only if it differs, because screen readers announce every
// change.
export function setText(element, text) {
	if (element.textContent !== text) element.textContent = text;
}
