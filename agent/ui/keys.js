// The keyboard, and the dialog that finds a run, a job or a node.
import {$, app, choices, close, dialog, enc, facts, h, link, maybe, nameOf, note, quiet, without} from './kit.js';

export function find() {
	let status = {}, latest = {}, older = {}, text = '';
	async function oninput(e) {
		text = e?.target.value.trim() ?? '';
		app.draw();
		[status, latest, older] = await Promise.all([maybe('status', 30), maybe('runs?limit=200', 30),
			/^0[\da-z]{3,25}$/i.test(text) ? maybe(`runs?batch=any&limit=8&id=${text}`) : {},
		]).catch(() => [{}, {}, {}]);
		app.draw();
	}
	dialog('Find a run, job, node', () => {
		const found = [...(status.jobs ?? []).map(j => ['jobs', j.name, 'job']),
			...(status.nodes ?? []).map(n => ['nodes', n.name, 'node']),
			...(older.runs ?? latest.runs ?? []).map(r => ['runs', r.id, nameOf(r)]),
		].filter(([, name]) => name && (older.runs?.[0] && name[25] || name.toLowerCase().includes(text.toLowerCase()))).slice(0, 8);
		return [h('input', {'aria-labelledby': 'question', oninput,
			onkeydown: e => e.key === 'Enter' && (e.preventDefault(), $('dialog a')?.click())}),
		h('.rows', {onclick: close}, found.map(([page, name, what]) =>
			link(`${page}/${enc(name)}`, name, quiet(what)))),
		!found.length && text && note('Nothing has that name.'), without(latest, older), choices()];
	});
	oninput();
}

const off = () => localStorage.getItem('agent.keys') === 'off';
const help = () => dialog('Keys', () => [facts('pairs', {Find: '/ or Ctrl K',
	'Overview, runs, jobs, nodes, triggers': 'g, then o r j n t', Rows: 'up, down, Enter',
	'Run now, retry, cancel': 'n, r, c', Back: 'Esc'}),
h('label', h('input', {type: 'checkbox', checked: !off(),
	onchange: e => localStorage.setItem('agent.keys', e.target.checked ? 'on' : 'off')}),
' Single keys are on'), choices()]);

function step(by) {
	const rows = [...document.querySelectorAll($('dialog').open ? 'dialog input, dialog a'
		: 'main td:first-child a:first-of-type')];
	const at = rows.findIndex(a => (a.closest('tr') ?? a).contains(document.activeElement));
	if (at < 0 && !document.activeElement.matches('h1, body')) return;
	return rows[at + by] && (() => rows[at + by].focus());
}

let before;
onkeydown = e => {
	const {key, target} = e, ctrl = e.ctrlKey || e.metaKey, open = $('dialog').open;
	const press = k => $(`[aria-keyshortcuts="${CSS.escape(k)}"]`)?.click();
	const page = before === 'g' && {o: 'overview', r: 'runs', j: 'jobs', n: 'nodes', t: 'triggers'}[key];
	const arrow = {ArrowDown: 1, ArrowUp: -1}[key];
	before = key;
	const act = ctrl ? key === 'k' ? find : key === 'Enter' && open && (() => press('Control+Enter'))
		: e.altKey || target.matches('textarea, select') ? null
		: arrow ? step(arrow)
		: open || target.matches('input') ? null
		: key === '?' ? help
		: off() ? null
		: page ? () => location.hash = `#/${page}`
		: {'/': find, Escape: () => $('.title p a')?.click()}[key] ?? (/^[nrc]$/.test(key) && (() => press(key)));
	if (act) {
		e.preventDefault();
		act();
	}
};
