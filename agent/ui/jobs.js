// The list of jobs, failing ones first.
import {among, app, bars, by, clock, count, FAILED, failed, get, h, icon, jobLink, kindsOf, learnAll, link, maybe,
	more, nameNodes, note, number, outcome, query, quiet, searchField, short, showUsual, since, span, summarize, table,
	time, title, without} from './kit.js';

const latest = new Map();
export const runBars = (runs, places, kind) => bars(runs.map(r => {
	const value = r.run_seconds || 1e-6;
	return {key: r.id, value, bad: failed(r) && value, to: `runs/${r.id}`,
		name: `${clock(r.created_at, 8)}: ${outcome(r)} ${span(r.run_seconds)}`};
}).reverse(), places, kind);
export const nextOf = (triggers, job) =>
	triggers.filter(t => t.job === job && !t.paused).map(t => t.next?.[0]?.at).sort()[0];
export const findSuccess = runs => runs.find(r => r.state === 'succeeded' && !r.debug);

// Renews the bars that are due, the oldest first, by one request.
let loading;
async function loadBars(jobs, counts) {
	const age = name => (Date.now() - (latest.get(name)?.at ?? 0)) / 1000;
	const due = jobs.map(j => j.name).filter(name => age(name) >= (since(counts.get(name)?.last_run) < 600
		|| latest.get(name)?.partial?.[0] ? 10 : 300)).sort(by(name => -age(name))).slice(0, 100);
	const {lists, partial} = await summarize('jobs', due), at = Date.now();
	for (const name of due) {
		const runs = lists[name]?.runs ?? [];
		latest.set(name, {at, partial, bars: runBars(runs, 40, 'small'), good: findSuccess(runs), isFull: runs[39],
			usual: lists[name]?.usual_seconds});
	}
	app.draw();
}

// A job must match each word of the filter. A word with = is a whole label; others may be any part of a text.
function matchesFilter({name, description, labels = {}}, filter = '') {
	const pairs = Object.entries(labels).map(pair => pair.join('=').toLowerCase().split(/\s/)[0]);
	const text = [name, description, ...Object.entries(labels).flat()].join('\n').toLowerCase();
	return filter.toLowerCase().split(/\s+/).every(word => /=./.test(word) ? pairs.includes(word)
		: text.includes(word.replace(/=$/, '')));
}

// Gives the icon and the word for a job's state.
function describeState(job, failure, counts, triggers) {
	if (failure && !failure.acknowledged) return ['failed', job.queue_paused ? 'failed, paused' : 'failed'];
	if (job.queue_paused) return ['paused', 'paused'];
	if (triggers.some(t => t.job === job.name && t.paused)) return ['paused', 'trigger paused'];
	if (failure) return ['cancelled', 'acknowledged'];
	return counts?.running ? ['running', 'running'] : [counts?.succeeded && 'succeeded'];
}

function showLastSuccess(name, counts) {
	const {good, isFull, at} = latest.get(name) ?? {};
	return good ? link(`runs/${good.id}`, time(good.ended_at))
		: at && quiet(isFull && counts?.succeeded ? 'before these runs' : 'none');
}

const showGain = l => l?.gains
	? [[nameNodes(l.on[0]), h('small', l.on[0].kind.words)], h('span.best', `${short(l.gain)} ×`)]
	: [quiet(l?.young === false ? 'no clear difference' : 'still learning'), ''];

export default async function (_, q) {
	const [page, status, profiles, {triggers = []}, health] = await Promise.all([
		get(`jobs${query({limit: 1000, after: q.after})}`, 10), get('status', 1), maybe('profiles?ranking=true', 10),
		maybe('triggers', 10), get('problems', 1)]);
	const limit = +q.limit || 100, counts = new Map(status.jobs.map(j => [j.name, j]));
	const failures = new Map(health.problems.filter(p => p.code === 'job_failed').map(p => [p.subject, p]));
	const failing = j => failures.has(j.name) && !failures.get(j.name).acknowledged;
	const to = change => `jobs${query({...q, limit: '', ...change})}`;
	const jobs = page.jobs.filter(j => matchesFilter(j, q.find)).sort(by(j => !failing(j)));
	const kinds = kindsOf(status.nodes), learned = learnAll(profiles, kinds), bad = jobs.filter(failing).length;
	const doNodesDiffer = kinds.filter(k => k.slots)[1] || [...learned.values()].some(l => l.gains);
	// The page does not wait for its small pictures.
	loading ??= Promise.allSettled([loadBars(jobs.slice(0, limit), counts)]).then(() => loading = null);
	return () => [title(`${q.find ? `${number(jobs.length)} of ` : ''}${count(page.jobs.length, 'job')}`,
		bad ? `The last run of ${count(bad, 'job')} failed.` : '',
		searchField('Filter by name, label or description', q.find, find => to({find}),
			{hint: 'Filter, as team=shop', isLive: true})),
	h('section', !page.jobs[0] && note(link('', 'The overview'), ' shows how to make one.'),
		without(health, ...jobs.slice(0, limit).map(j => latest.get(j.name) ?? {})),
		table('jobs', `Job|~Last 40 runs|>Failed|>Last success|>Usually takes|${
			doNodesDiffer ? '~Runs best on|>Gain|' : ''}>Next`, jobs.slice(0, limit).map(j => {
			const l = learned.get(j.name), c = counts.get(j.name), n = among(c, FAILED), next = nextOf(triggers, j.name);
			const [state, word] = describeState(j, failures.get(j.name), c, triggers);
			return [j.name, [icon(state), jobLink(j.name), word && quiet(` ${word}`),
				j.description && h('small', j.description.trim().split('\n')[0])],
			latest.get(j.name)?.bars, n && h('span.bad', number(n)), showLastSuccess(j.name, c),
			showUsual(latest.get(j.name)?.usual, l), ...doNodesDiffer ? showGain(l) : [], next && quiet(time(next))];
		}))),
	jobs[limit] ? more(to({limit: limit + 100})) : page.next && more(to({after: page.next}), 'The next 1,000 jobs')];
}
