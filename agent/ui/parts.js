// What pages are made of.
import {$, h, patch, selected} from './dom.js';
import {app, call, enc, token} from './api.js';
import {clock, count, list, number} from './words.js';

const RING = 'M8 2a6 6 0 1 0 .01 0';
const ICONS = {failed: 'm5.5 5.5 5 5m0-5-5 5', timed_out: 'M8 4v4l2.5 2', running: 'M8 2a6 6 0 0 1 6 6',
	succeeded: 'm3.5 8.5 3 3 6-7', cancelled: `${RING}M5.5 8h5`, paused: 'M6 4v8m4-8v8',
	warn: 'M8 6.5v3m0 2.5v.1', queued: RING, skipped: 'M4 8h8', held: 'M6 4v8M10 4v8', find: 'M7 2a5 5 0 1 0 .01 0M11 11l3 3'};
const GROUND = {failed: RING, timed_out: RING, running: RING, warn: 'M8 2l6.5 12h-13z'};
export function icon(state) {
	const name = state === 'lost' ? 'failed' : ICONS[state] ? state : 'queued';
	return h(`svg.icon.${name}`, {viewBox: '0 0 16 16', 'aria-hidden': 'true'},
		GROUND[name] && h('path.ground', {d: GROUND[name]}), h('path', {d: ICONS[name]}));
}

export const link = (to, ...text) => h('a', {href: `#/${to}`}, text);
export const jobLink = name => link(`jobs/${enc(name)}`, name);
export const nodeLink = name => name && link(`nodes/${enc(name)}`, name);
export const nameOf = run => run.job || run.image;
export const quiet = (...text) => h('span.quiet', text);
export const note = (...text) => h('p.quiet', text);
export const time = (at, length) => at && h('time', {title: new Date(at)}, clock(at, length));
export const choice = (to, chosen, ...text) => h('a', {href: `#/${to}`,
	'aria-current': chosen && 'true'}, text);

export const title = (text, below, buttons, above) => h('.title',
	h('', above && note(above), h('h1', {tabindex: -1}, text), below && note(below)),
	h('.buttons', buttons));
export const section = (name, words, right, ...body) => h('section',
	h('.head', h('h2', name), quiet(words), h('span.quiet.end', right)), body);
export const facts = (kind, pairs) => h(`dl.${kind}`,
	Object.entries(pairs).map(([name, value]) => value && h('', h('dt', name), h('dd', value))));
// Names the nodes whose part any of these responses lacks.
export function without(...answers) {
	const nodes = [...new Set(answers.flatMap(answer => answer.partial ?? []))];
	const named = nodes[8] ? `${list(nodes.slice(0, 5))} and ${nodes.length - 5} more` : list(nodes);
	return nodes[0] && note(icon('warn'), `Without ${named}, which did not answer.`);
}
export const more = (to, text = 'Show 100 more') => h('p.more', h('a.button', {href: `#/${to}`}, text));

// Each thing is [key, icon, what, consequence, buttons…].
export const todo = things => things.length > 0 && h('ul.todo', things.map(
	([key, state, what, below, ...buttons]) =>
		h('li', {key}, icon(state), h('', h('p', what), h('.quiet', below)), h('.buttons', buttons))));

// A row is [key, cells…]. A head that begins with > is of figures, with ~ not for phones.
export const shown = new Map();
export function table(id, heads, rows, kind) {
	const node = $(`#${id}`), old = shown.get(id);
	let fresh = 0;
	if (node && old && (node.matches(':hover, :focus-within') || selected(node))) {
		const next = new Map(rows.map(row => [row[0], row]));
		rows = old.map(row => [next.get(row[0]) ?? row, next.delete(row[0])][0]);
		fresh = next.size;
	}
	shown.set(id, rows);
	const columns = heads.split('|'), names = heads.replace(/[>~]/g, '').split('|');
	const classes = columns.map(c => (c.includes('>') ? '.figure' : '') + (c.includes('~') ? '.wide' : ''));
	const onclick = () => (shown.delete(id), app.draw());
	return h('.list', fresh && h('button.plain.fresh', {onclick}, `Show ${count(fresh, 'new one')}`),
		rows.length > 0 && h('table', {id, class: kind},
			h('thead', h('tr', names.map((name, i) => h(`th${classes[i]}`, name)))),
			h('tbody', rows.map(([key, ...cells]) =>
				h('tr', {key}, cells.map((cell, i) => h(`td${classes[i]}`, {'data-of': names[i]}, cell)))))));
}

export const select = (name, chosen, options, go) => h('select',
	{'aria-label': name, onchange: e => go(e.target.value)},
	options.map(([value, text = value]) =>
		h('option', {key: value, value, selected: value === (chosen ?? '')}, text)));

// A field that puts its text into the address `to(text)`: on Enter, when it is emptied or, if `isLive`, on each key.
export function searchField(name, text, to, {hint = name, isLive} = {}) {
	const go = e => location.replace(`#/${to(e.target.value)}`);
	return h('input', {type: 'search', 'aria-label': name, placeholder: hint, text, onchange: go,
		oninput: e => (isLive || !e.target.value) && go(e)});
}

export function dialog(question, body) {
	if (app.isOver) return;
	const box = $('dialog');
	app.dialog = () => patch(box, [h('h2', {id: 'question'}, question), body()]);
	box.replaceChildren();
	app.dialog();
	if (!box.open) box.showModal();
}
export const close = () => $('dialog').close();
export const choices = (...buttons) => h('.buttons', h('button', {onclick: close}, 'Close'), buttons);

export const hasRight = right => app.me?.scopes?.some(scope => scope === right || scope === 'admin');

// A button that needs a `right`, may `ask` first, says `busy` meanwhile and shows what `run` gives.
export const said = new Map();
export function action(id, label, {right, run, ask, busy, kind, key}) {
	const state = said.get(id) ?? {};
	const off = right && (app.trouble ? 'the node does not answer' : !hasRight(right) && `needs the right ${right}`);
	const say = what => (said.set(id, what), app.draw());
	async function go() {
		say({busy: true});
		const text = await (async () => run())().catch(e => e.message);
		if (busy) await app.update();
		shown.clear(); // a table under the pointer would keep a row that the action has removed
		say({text: typeof text === 'string' && text});
		if (document.activeElement === document.body) $('h1')?.focus({preventScroll: true}); // the button is gone
	}
	const onclick = () => off ? say({text: off}) : state.busy || (!ask ? go() : dialog(ask, () =>
		choices(h('button.main', {onclick: () => (close(), go()), autofocus: ''}, label))));
	return h('span.action', {key: id}, h('span.quiet', {role: 'status'}, state.text),
		h('button', {onclick, class: kind, title: off, 'aria-disabled': (off || state.busy) && 'true',
			'aria-keyshortcuts': key}, state.busy && busy || label,
		key && h('kbd', {'aria-hidden': 'true'}, key.replace('ontrol+', 'trl '))));
}

// Browsers give the clipboard to secure pages only; others copy a selection.
export const copy = (label, text) => action(text, label, {async run() {
	if (navigator.clipboard) return navigator.clipboard.writeText(text).then(() => 'Copied');
	const field = Object.assign(document.createElement('textarea'), {value: text});
	$('main').append(field);
	field.select();
	return document.execCommand('copy') && 'Copied';
}});

// A link carries no token: with one, the page fetches the file and hands it over.
export const save = (label, path, download) => token() ? action(path, label, {kind: 'plain',
	async run() {
		const href = URL.createObjectURL(await (await call(path)).blob());
		Object.assign(document.createElement('a'), {href, download}).click();
		setTimeout(URL.revokeObjectURL, 60000, href);
	}}) : h('a', {href: `v1/${path}`, download}, label);

// Asks for a payload, typed or from a file, and hands it to `run`.
export function payloadDialog(question, label, run, below, text) {
	said.delete('payload');
	dialog(question, () => [
		h('label', 'Payload ', quiet('it comes on standard input'), h('textarea', {rows: 4}, text)),
		h('label', quiet('or '), h('input', {type: 'file',
			onchange: e => $('dialog textarea').disabled = e.target.files.length > 0})), below?.(),
		choices(action('payload', label, {right: 'submit', kind: 'main', key: 'Control+Enter', busy: label,
			run: () => run($('dialog input').files[0] ?? $('dialog textarea').value)}))]);
}
export function openRun({id, detail}) {
	if (!id) return detail ?? 'No run was started.';
	close();
	location.hash = `#/runs/${id}`;
}
export const of = (part, whole) => `${number(part)} of ${number(whole)}`;
