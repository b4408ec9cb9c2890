// Pages describe what they show with h(); patch() changes only what differs.

export function h(name, ...kids) {
	const [tag, ...classes] = name.split('.');
	const props = kids[0]?.constructor === Object ? kids.shift() : {};
	props.class = [...classes, props.class].filter(Boolean).join(' ') || null;
	return new Part(tag || 'div', props, kids);
}

function Part(tag, props, kids) {
	Object.assign(this, {tag, props, kids});
}

export const $ = selector => document.querySelector(selector);
export const selected = node => !getSelection().isCollapsed &&
	getSelection().containsNode(node, true);

// A child that is left out keeps its number, so that its neighbours keep theirs.
const flat = (kids, path) => kids.flatMap((kid, i) => Array.isArray(kid) ? flat(kid, `${path}${i}.`)
	: kid ? [[kid.tag + (kid.props?.key ?? path + i), kid]] : []);

function update(node, {props, kids}) {
	const old = node.props ?? {};
	if (old === props) return;
	for (const name in {...old, ...props}) {
		const value = props[name];
		if (value === old[name] || name === 'key' || name === 'own') continue;
		if (name.startsWith('on')) node[name] = e => void value(e); // false would cancel the event
		else if (name === 'selected') node.selected = value;
		else if (name === 'text') node === document.activeElement || (node.value = value ?? ''); // the user may be typing
		else if (name === 'css') for (const k in value) node.style.setProperty(k, value[k]);
		else if (value == null || value === false) node.removeAttribute(name);
		else node.setAttribute(name, value);
	}
	node.props = props;
	if (!props.own) patch(node, kids);
}

export function patch(parent, kids) {
	const old = new Map([...parent.childNodes].map(node => [node.key, node]));
	const nodes = flat(kids, '').map(([key, kid]) => {
		const node = old.get(key) ?? (!kid.tag ? new Text()
			: /^(svg|path)$/.test(kid.tag) ? document.createElementNS('http://www.w3.org/2000/svg', kid.tag)
			: document.createElement(kid.tag));
		old.delete(node.key = key);
		if (kid.tag) update(node, kid);
		else if (node.data !== String(kid)) node.data = kid; // the same text would drop a selection
		return node;
	});
	const wanted = new Set(nodes);
	for (const node of [...parent.childNodes]) if (!wanted.has(node)) node.remove();
	let next = parent.firstChild;
	for (const node of nodes) {
		// A row that is moved loses its focus, so the others move around it.
		if (node === next || node.contains(document.activeElement)) next = node.nextSibling;
		else parent.insertBefore(node, next);
	}
}
