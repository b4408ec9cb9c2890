// The list of jobs, failing ones first.
import {among, app, bars, by, clock, count, enc, FAILED, failed, get, getSummaries, h, icon, jobLink, kindsOf,
	learnAll, link, maybe, more, note, number, outcome, quiet, short, since, span, summarize, table, time, title,
	without} from './kit.js';

const latest = new Map();
export const runBars = (runs, places, kind) => bars(runs.map(r => {
	const value = r.run_seconds || 1e-6;
	return {key: r.id, value, bad: failed(r) && value, to: `runs/${r.id}`,
		name: `${clock(r.created_at, 8)}: ${outcome(r)} ${span(r.run_seconds)}`};
}).reverse(), places, kind);
export const nextOf = (triggers, job) =>
	triggers.filter(t => t.job === job && !t.paused).map(t => t.next?.[0]?.at).sort()[0];

// Renews the bars that are due, the oldest first, by one request.
let loading;
async function loadBars(jobs, counts) {
	const age = name => (Date.now() - (latest.get(name)?.at ?? 0)) / 1000;
	const due = jobs.map(j => j.name).filter(name => age(name) >= (since(counts.get(name)?.last_run) < 600
		|| latest.get(name)?.partial?.[0] ? 10 : 300)).sort(by(name => -age(name))).slice(0, 100);
	const {lists, partial} = await summarize('jobs', due), at = Date.now();
	for (const name of due) latest.set(name, {at, partial, bars: runBars(lists[name]?.runs ?? [], 40, 'small')});
	app.draw();
}

export default async function (_, q) {
	const [page, status, profiles, {triggers = []}, failures] = await Promise.all([
		get(`jobs?limit=1000${q.after ? `&after=${enc(q.after)}` : ''}`, 10), get('status'),
		maybe('profiles?classes=true', 10), maybe('triggers', 10),
		getSummaries(`runs?state=${FAILED}&since=7d&limit=200`, 4)]);
	const limit = +q.limit || 100, counts = new Map(status.jobs.map(j => [j.name, j]));
	const failing = j => failures.runs.some(r => r.job === j.name && r.ended_at >= counts.get(j.name)?.last_run);
	const jobs = [...page.jobs.filter(failing), ...page.jobs.filter(j => !failing(j))];
	const learned = learnAll(profiles, kindsOf(status.nodes)), bad = jobs.filter(failing).length;
	// The page does not wait for its small pictures.
	loading ??= Promise.allSettled([loadBars(jobs.slice(0, limit), counts)]).then(() => loading = null);
	return () => [title(count(jobs.length, 'job'), bad ? `The last run of ${count(bad, 'job')} failed.` : ''),
		h('section', !jobs[0] && note(link('', 'The overview'), ' shows how to make one.'),
			without(failures, ...jobs.slice(0, limit).map(j => latest.get(j.name) ?? {})),
			table('jobs', 'Job|~Last 40 runs|>Failed|>Usually takes|~Best processor|>Gain|>Next',
				jobs.slice(0, limit).map(j => {
				const l = learned.get(j.name), c = counts.get(j.name), n = among(c, FAILED);
				return [j.name, [icon(failing(j) ? 'failed' : j.queue_paused ? 'paused' : c?.running ? 'running'
					: c?.succeeded && 'succeeded'),
					jobLink(j.name), quiet(j.queue_paused ? ' paused' : failing(j) ? ' failed' : c?.running && ' running')],
				latest.get(j.name)?.bars, n && h('span.bad', number(n)), span(l?.usual),
				l?.gains ? [l.on[0].kind.brand, ' ', h('small', l.on[0].kind.words)]
					: quiet(l?.young === false ? 'any' : 'still learning'),
				l?.gains && h('span.best', `${short(l.gain)} ×`), quiet(time(nextOf(triggers, j.name)))];
			}))),
		jobs[limit] ? more(`jobs?limit=${limit + 100}&after=${enc(q.after ?? '')}`) : page.next &&
			more(`jobs?after=${enc(page.next)}`)];
}
