// The list of runs, with failures first. A batch is one line.
import {action, among, bytes, choice, count, FAILED, failed, fate, get, getSummaries, groups, h, icon, KINDS, link,
	maybe, more, nameOf, note, number, openRun, outcome, query, quiet, searchField, section, select, send, span, sum,
	table, time, title, todo, took, WAITING, without} from './kit.js';
import {showDescription, showLogEnd} from './failure.js';

const STATES = {failed: FAILED, running: 'running', waiting: WAITING};
const TIMES = {'1h': 'hour', '24h': '24 hours', '7d': '7 days', '90d': '90 days'};
export const pathOf = run => `${run.batch?.counts ? 'batches' : 'runs'}/${run.id}`;

export function retry(runs, options) {
	const n = sum(runs, r => r.batch?.counts ? among(r.batch.counts, `${FAILED},cancelled`) : 1);
	const label = n > 1 ? `Retry ${count(n, 'run')}` : 'Retry';
	return action(`retry ${runs[0].id}`, label, {...options, right: 'submit', busy: 'Retrying',
		ask: n > 1 && `${label} of ${nameOf(runs[0])}?`, async run() {
			const refused = [];
			for (const run of runs) {
				const {id} = await send(`runs/${run.id}/retry/current`).catch(e => refused.push(e.message));
				// A step that lacked its input is retried as a new run.
				if (id && id !== run.id && location.hash.startsWith(`#/runs/${run.id}`)) openRun({id});
			}
			return refused[0] && (runs[1] ? `${refused.length} not retried: ` : '') + refused[0];
		}});
}
export const failureButtons = runs => [h('a.button', {href: `#/runs/${runs[0].id}`}, 'Last run'), retry(runs)];

// Makes rows for todo() of failed runs: one for those of a job that failed in the same way. `jobs` are documents.
export const groupFailures = (runs, jobs = []) => groups(runs, r => nameOf(r) + fate(r)).slice(0, 5).map(all => {
	const [last] = all;
	return [nameOf(last) + fate(last), last.state,
		[h('b', nameOf(last)), ` ${fate(last)}`, all[1] && `, ${count(all.length, 'run')}`],
		[all[1] ? ['from ', time(all.at(-1).ended_at), ' to '] : 'at ', time(last.ended_at),
			last.node && `, last on ${last.node}`, showDescription(jobs.find(j => j.name === last.job)),
			showLogEnd(last.id, last.ended_at)],
		failureButtons(all)];
});

function says(run) {
	const {progress: p, batch} = run, text = outcome(run);
	return batch?.counts && among(batch.counts, FAILED)
		? h('a.bad', {href: `#/runs?state=failed&batch=${run.id}`}, text)
		: h('span', {class: failed(run) ? 'bad' : 'quiet'}, text, !run.ended_at && p && `, ${p.percent} % ${p.text}`);
}

export const runsTable = runs => table('runs', 'Job|Outcome|>Started|>Took|>~Peak memory|Node|~Set off by|~Run',
	runs.map(r => [r.id, link(`runs/${r.id}`, icon(r.state), nameOf(r), r.batch?.index >= 0 && ` #${r.batch.index}`),
		says(r), time(r.started_at ?? r.created_at, 8), span(took(r)), bytes(r.resources?.memory_peak_bytes),
		r.node ?? quiet('none yet'), quiet(KINDS[r.trigger]), h('code.quiet', `…${r.id.slice(-4)}`)]));

// A label's value may have blanks, commas and =, so a text can be one label or several. This gives the reading with the
// fewest labels that finds a run.
async function readLabels(text, filter) {
	const readings = [[text], text.split(/,*\s[\s,]*(?=[^\s,=]+=)/), text.split(/[\s,]+(?=[^\s,=]+=)/)];
	for (const label of readings.filter((r, i) => r.length < readings[i + 1]?.length)) {
		if ((await maybe(`runs${query({...filter, label, limit: 1})}`, 4)).runs?.[0]) return label;
	}
	return readings.at(-1);
}

export default async function (_, q) {
	const {job, node, batch, until, state, after} = q, limit = Math.min(+q.limit || 100, 1000);
	const since = q.since ?? (batch || q.label || /running|waiting/.test(state) ? '90d' : '24h');
	const filter = {job, node, batch, since, until};
	if (q.label) filter.label = await readLabels(q.label.trim(), filter);
	const [page, counted, bad, status] = await Promise.all([
		get(`runs${query({...filter, state: STATES[state] ?? state, limit, after})}`),
		getSummaries(`runs${query({...filter, limit: 1, counts: true})}`, 4),
		!state || state === 'failed' ? getSummaries(`runs${query({...filter, state: FAILED, limit: 200})}`, 4)
			: {runs: []},
		maybe('status', 20)]).catch(e => {
		if (e.status !== 400 || !q.label) throw e;
		return [{runs: [], refusal: e.message}, {}, {runs: []}, {}]; // the field stays, so that it can be corrected
	});
	const {counts} = counted, to = change => `runs${query({...q, limit: '', after: '', ...change})}`;
	const pick = (name, chosen, options) => select(name, chosen, options, value =>
		location.hash = `#/${to({[name]: value, until: name !== 'since' && until})}`);
	const names = (all = [], chosen) => [...new Set([...all.map(x => x.name), chosen])].filter(Boolean).map(n => [n]);
	return () => [title('Runs', batch && ['Of the batch ', link(`runs/${batch}`, batch)]),
		h('.filters', h('.chips', choice(to({state: ''}), !state, `All ${number(sum(Object.values(counts ?? {})))}`),
			Object.entries(STATES).map(([name, states]) => choice(to({state: name}), state === name, icon(name),
				`${name} ${number(among(counts, states))}`))),
		h('.buttons', searchField('Filter by label', q.label, label => to({label}), {hint: 'Label, as customer=4711'}),
			pick('job', job, [['', 'Every job'], ...names(status.jobs, job)]),
			pick('node', node, [['', 'Every node'], ...names(status.nodes, node)]),
			pick('since', since, Object.entries({[since]: 0, ...TIMES}).map(([value, text]) =>
				[value, text ? `Last ${text}` : 'The chosen time'])))),
		page.refusal && h('p.bad', {role: 'alert'}, page.refusal),
		bad.runs[0] && section('Failures', 'like ones together', '', todo(groupFailures(bad.runs))),
		section('Newest first', '', '', without(page, counted, bad), runsTable(page.runs),
			!page.runs[0] && note(`No ${state ?? ''} run${job ? ` of ${job}` : ''}${node ? ` on ${node}` : ''}`,
				q.label && ` with ${q.label}`, ' in ', TIMES[since] ? `the last ${TIMES[since]}. ` : 'that time. ',
				link('runs', 'Clear filters')),
			page.next && (limit < 1000 ? more(to({limit: limit + 100, after}))
				: more(to({after: page.next}), 'Older ones')))];
}
