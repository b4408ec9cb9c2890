// A job's revisions: their list, the differences between two, and the rollback.
import {action, call, enc, get, h, link, list, more, note, query, quiet, section, select, table, time, title,
	without} from './kit.js';

const PAGES_MAX = 20;
const METADATA = /^(revision|created_at|updated_at|applied_by)$/;
const isObject = value => Boolean(value) && typeof value === 'object' && !Array.isArray(value);
const areRows = (a, b) => Array.isArray(a) && Array.isArray(b) && a.length === b.length && isObject(a[0]);

// Returns [path, old text, new text] for each value that differs, like `agent revisions JOB FROM TO`.
function compareValues(a, b, path = '') {
	if (areRows(a, b)) return a.flatMap((row, i) => compareValues(row, b[i], `${path}[${i}]`));
	if (isObject(a) && isObject(b)) {
		const isShown = key => !METADATA.test(key) && (key !== 'image_digest' || a.image === b.image);
		return Object.keys({...a, ...b}).filter(key => path || isShown(key))
			.flatMap(key => compareValues(a[key], b[key], path ? `${path}.${key}` : key));
	}
	const [old, now] = [a, b].map(value => JSON.stringify(value));
	return old === now ? [] : [[path, old, now]];
}

const nameChanges = (a, b) => list([...new Set(compareValues(a, b).map(([path]) => path.split(/[.[]/)[0]))]);

// Every member is asked for these pages, so they are kept for a while.
async function loadRevisions(job, pages) {
	const all = {revisions: [], next: job.revision + 1};
	for (let i = 0; all.next && i < pages; i++) {
		const page = await get(`jobs/${enc(job.name)}/revisions?after=${all.next}`, 10);
		Object.assign(all, page, {revisions: [...all.revisions, ...page.revisions]});
	}
	return all;
}

// If-Match keeps the button from undoing a change that the page has not shown.
const makeRollbackButton = ({name, revision}, to) => action('rollback', `Roll back to ${to}`, {
	right: 'apply', kind: 'main', busy: 'Rolling back', ask: `Apply revision ${to} of ${name} again?`,
	async run() {
		const headers = {'If-Match': `"${revision}"`};
		const answer = await call(`jobs/${enc(name)}/rollback?to=${to}`, {method: 'POST', headers});
		if (!(await answer.json()).changed) return 'The job already has this document.';
		location.hash = `#/jobs/${enc(name)}`;
	}});

export async function loadRevisionsPage(job, q) {
	const pages = Math.min(Math.max(+q.revisions || 1, 1), PAGES_MAX), all = await loadRevisions(job, pages);
	const {revisions} = all, find = number => revisions.find(r => r.revision === +number);
	const from = find(q.from) ?? revisions[1], to = find(q.to) ?? revisions[0];
	const differences = from ? compareValues(from, to) : [];
	const address = change => `jobs/${enc(job.name)}${query({...q, ...change})}`;
	const choose = (end, chosen) => select(`Compare ${end}`, chosen.revision,
		revisions.map(r => [r.revision, `revision ${r.revision}`]), n => location.hash = `#/${address({[end]: n})}`);
	return () => [title(`${job.name} is at revision ${job.revision}`, from ? '' : 'No earlier revision is kept.',
		from && from.revision !== job.revision && makeRollbackButton(job, from.revision),
		[link('jobs', 'Jobs'), ' / ', link(`jobs/${enc(job.name)}`, job.name)]),
	from && section('Differences', ['from ', choose('from', from), ' to ', choose('to', to)], '',
		!differences[0] && note('The two documents are equal.'),
		table(`differences-${from.revision}-${to.revision}`, `Field|Revision ${from.revision}|Revision ${to.revision}`,
			differences.map(([path, ...texts]) => [path, path, ...texts.map(t => t ? h('code', t) : quiet('not set'))]),
			'differences')),
	section('Revisions', '', '', without(all), table('revisions', 'Revision|Applied|~By|~Image|Changes',
		revisions.map((r, i) => [r.revision,
			[link(address({from: r.revision, to: ''}), `Revision ${r.revision}`), !i && quiet(' current')],
			time(r.updated_at), r.applied_by, r.image, revisions[i + 1] && nameChanges(revisions[i + 1], r)]))),
	all.next && (pages < PAGES_MAX ? more(address({revisions: pages + 1}), 'Show older ones')
		: note('The command agent revisions lists the older ones.'))];
}
