// The list of runs, with failures first. A batch is one line, unless a state is chosen.
import {action, among, by, bytes, choice, count, enc, FAILED, failed, fate, get, getCounts, h, icon, KINDS, link,
	maybe, more, nameOf, note, number, openRun, outcome, query, quiet, searchField, section, select, send, span, sum,
	summarize, table, time, title, todo, took, WAITING, without} from './kit.js';
import {showDescription, showLogEnd} from './failure.js';

const STATES = {failed: FAILED, running: 'running', waiting: WAITING, succeeded: 'succeeded', cancelled: 'cancelled'};
const TIMES = {'1h': 'hour', '24h': '24 hours', '7d': '7 days', '90d': '90 days'};
const FAILURES_SHOWN = 5;
export const pathOf = run => `${run.batch?.counts ? 'batches' : 'runs'}/${run.id}`;

export function retry(run, options) {
	const n = among(run.batch?.counts, `${FAILED},cancelled`), label = n > 1 ? `Retry ${count(n, 'run')}` : 'Retry';
	return action(`retry ${run.id}`, label, {...options, right: 'submit', busy: 'Retrying',
		ask: n > 1 && `${label} of ${nameOf(run)}?`, async run() {
			const {id} = await send(`runs/${run.id}/retry/current`);
			// A step that lacked its input is retried as a new run.
			if (id !== run.id && location.hash.startsWith(`#/runs/${run.id}`)) openRun({id});
		}});
}
export const lastRunButton = id => h('a.button', {href: `#/runs/${id}`}, 'Last run');

const retryJob = ({name, runs, filter}) => action(`retry ${name}`, `Retry ${count(runs, 'run')}`, {
	right: 'submit', busy: 'Retrying', ask: `Retry the failed runs and batches of ${name}?`, async run() {
		const {retrying, partial} = await send(`jobs/${enc(name)}/retry/current${query(filter)}`);
		if (partial[0]) return `Not confirmed by ${partial.join(', ')}.`;
		return !retrying.nodes && 'Nothing was retried. Runs of a batch are retried with it, when it has failed.';
	}});

// Gives the jobs with failed runs in the response `counted`, the latest first, each with its newest failed run and its
// document. `filter` is what was counted, apart from the job.
export async function loadFailures({failed_jobs: counted = []}, filter) {
	if (!counted[0]) return [];
	const all = counted.toSorted(by(f => f.last_run)).reverse();
	const [{lists}, {jobs = [], next}, status] = await Promise.all([
		summarize('ids', all.slice(0, 100).map(f => f.last_run), 4), maybe('jobs?limit=1000', 10), maybe('status', 10)]);
	return all.map(f => {
		const job = jobs.find(j => j.name === f.name);
		// A new job is not in the kept list of documents yet, and the status has the revisions of only 200 jobs.
		const isDeleted = f.name && !job && !next && status.jobs?.some(j => j.name === f.name && !j.revision);
		return {...f, filter, job, isDeleted, last: lists[f.last_run]?.runs[0]};
	});
}

function describeFailures(f, i) {
	const {name, runs, last, last_run: id} = f, canRetry = !f.isDeleted && (name || runs === 1);
	return [name, 'failed', [h('b', name || 'One-off runs'), f.isDeleted && ' (deleted)', `: ${count(runs, 'run')} failed`],
		last && [`The last one ${fate(last)} at `, time(last.ended_at), last.node && ` on ${last.node}`,
			showDescription(f.job), i < FAILURES_SHOWN && showLogEnd(id, last.ended_at)],
		lastRunButton(id), canRetry && (runs > 1 ? retryJob(f) : retry({id}))];
}

// `toAll` is the address that shows all rows; without one, all are shown.
export const showFailures = (all, toAll) => [todo((toAll ? all.slice(0, FAILURES_SHOWN) : all).map(describeFailures)),
	toAll && all[FAILURES_SHOWN] && h('p.more', link(toAll, count(all.length - FAILURES_SHOWN, 'more job')))];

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
	const {job, node, batch, state, after} = q, limit = Math.min(+q.limit || 100, 1000);
	const [midnight, until = q.until] = q.day ? ['00', '24'].map(hour => new Date(`${q.day}T${hour}:00`).toJSON()) : [];
	const since = midnight ?? q.since ?? (batch || q.label || /running|waiting/.test(state) ? '90d' : '24h');
	const filter = {job, node, batch, since, until};
	if (q.label) filter.label = await readLabels(q.label.trim(), filter);
	const [page, counted, status] = await Promise.all([
		get(`runs${query({...filter, batch: batch ?? (state && 'any'), state: STATES[state] ?? state, limit, after})}`),
		getCounts(filter, 4), maybe('status', 20)]).catch(e => {
		if (e.status !== 400 || !q.label) throw e;
		return [{runs: [], refusal: e.message}, {}, {}]; // the field stays, so that it can be corrected
	});
	const runs = page.runs.filter(r => !state || !r.batch?.counts); // a state lists the runs that it counts
	const failures = !batch && (!state || state === 'failed') ? await loadFailures(counted, {...filter, job: ''}) : [];
	const {counts} = counted, to = change => `runs${query({...q, limit: '', after: '', ...change})}`;
	const pick = (name, chosen, options) => select(name, chosen, options, value =>
		location.hash = `#/${to({[name]: value, ...name === 'since' && {until: '', day: ''}})}`);
	const names = (all = [], chosen) => [...new Set([...all.map(x => x.name), chosen])].filter(Boolean).map(n => [n]);
	return () => [title('Runs', batch && ['Of the batch ', link(`runs/${batch}`, batch)]),
		h('.filters', h('.chips', choice(to({state: ''}), !state, `All ${number(sum(Object.values(counts ?? {})))}`),
			Object.entries(STATES).map(([name, states]) => choice(to({state: name}), state === name, icon(name),
				`${name} ${number(among(counts, states))}`))),
		h('.buttons', searchField('Filter by label', q.label, label => to({label}), {hint: 'Label, as customer=4711'}),
			pick('job', job, [['', 'Every job'], ...names(status.jobs, job)]),
			pick('node', node, [['', 'Every node'], ...names(status.nodes, node)]),
			pick('since', since, Object.entries({[since]: 0, ...TIMES}).map(([value, text]) =>
				[value, text ? `Last ${text}` : 'The chosen time'])),
			h('input', {type: 'date', 'aria-label': 'Day', max: '9999-12-31', text: q.day,
				onchange: e => location.replace(`#/${to({day: e.target.value, since: '', until: ''})}`)}))),
		page.refusal && h('p.bad', {role: 'alert'}, page.refusal),
		failures[0] && section('Failures', 'by job', '', showFailures(failures, !q.all && to({all: 1}))),
		section('Newest first', batch || state ? '' : 'a batch is one line', '', without(page, counted), runsTable(runs),
			!runs[0] && note(`No ${state ?? ''} run${job ? ` of ${job}` : ''}${node ? ` on ${node}` : ''}`,
				q.label && ` with ${q.label}`, ' in ', TIMES[since] ? `the last ${TIMES[since]}. ` : 'that time. ',
				link('runs', 'Clear filters')),
			page.next && (limit < 1000 ? more(to({limit: limit + 100, after}))
				: more(to({after: page.next}), 'Older ones')))];
}
